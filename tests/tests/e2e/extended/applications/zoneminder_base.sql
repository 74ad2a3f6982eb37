-- The tables, columns and keys that ZoneMinder's upgrade scripts expect. The package has only the newest schema.
CREATE TABLE Monitors (
    Id INT UNSIGNED AUTO_INCREMENT PRIMARY KEY, Name TINYTEXT, Function ENUM('None', 'Passive', 'Active'), Device INT,
    Channel INT, Format INT, Width INT, Height INT, Colours INT, LabelFormat VARCHAR(30), LabelX INT, LabelY INT,
    WarmUpCount INT, PreEventCount INT, PostEventCount INT, MotionFrameSkip INT, Options TINYTEXT, V4LMultiBuffer BOOL
);
CREATE TABLE Events (
    Id INT UNSIGNED AUTO_INCREMENT PRIMARY KEY, MonitorId INT UNSIGNED NOT NULL, Name TINYTEXT, StartTime DATETIME,
    EndTime DATETIME, Length INT, Frames INT, AlarmFrames INT, AvgScore INT, MaxScore INT, Archived INT, ImagePath TINYTEXT,
    KEY UC_Id (Id), KEY Id (Id), KEY (MonitorId), KEY (StartTime), KEY (Archived)
);
CREATE TABLE Frames (
    Id INT UNSIGNED AUTO_INCREMENT PRIMARY KEY, EventId INT UNSIGNED NOT NULL, FrameId INT UNSIGNED NOT NULL,
    AlarmFrame BOOL, TimeStamp TIMESTAMP, KEY UC_Id (Id), KEY (EventId)
);
CREATE TABLE Zones (
    Id INT UNSIGNED AUTO_INCREMENT PRIMARY KEY, MonitorId INT UNSIGNED NOT NULL, Name TINYTEXT,
    Type ENUM('Active', 'Inactive'), Units ENUM('Pixels', 'Percent'), LoX INT, HiX INT, LoY INT, HiY INT, AlarmRGB INT,
    AlarmThreshold INT, MinAlarmPixels INT, MaxAlarmPixels INT, MinFilterPixels INT, MaxFilterPixels INT,
    MinBlobPixels INT, MaxBlobPixels INT, MaxBlobs INT, KEY UC_Id (Id)
);
CREATE TABLE Alarms (Id INT PRIMARY KEY);
