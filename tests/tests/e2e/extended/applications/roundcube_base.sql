-- The tables, columns and keys that Roundcube's upgrade scripts expect. The package has only the newest schema.
CREATE TABLE users (
    user_id INT UNSIGNED AUTO_INCREMENT PRIMARY KEY, username VARCHAR(100) NOT NULL, mail_host VARCHAR(100) NOT NULL,
    alias VARCHAR(100) NOT NULL, last_login DATETIME NOT NULL, language CHAR(5) NOT NULL, preferences TEXT
) CHARSET utf8;
CREATE TABLE session (
    sess_id VARCHAR(32) PRIMARY KEY, created DATETIME, changed DATETIME, ip VARCHAR(15) NOT NULL, vars TEXT NOT NULL
) CHARSET utf8;
CREATE TABLE messages (
    message_id SERIAL, user_id INT UNSIGNED NOT NULL, cache_key VARCHAR(100), created DATETIME, idx INT, uid INT,
    KEY (idx), KEY (uid), CONSTRAINT user_id_fk_messages FOREIGN KEY (user_id) REFERENCES users (user_id)
) CHARSET utf8;
CREATE TABLE cache (
    cache_id INT AUTO_INCREMENT PRIMARY KEY, user_id INT UNSIGNED NOT NULL DEFAULT 0, session_id VARCHAR(32),
    cache_key VARCHAR(100), created DATETIME,
    KEY (cache_key), KEY (session_id), CONSTRAINT user_id_fk_cache FOREIGN KEY (user_id) REFERENCES users (user_id)
) CHARSET utf8;
CREATE TABLE contacts (
    contact_id INT UNSIGNED AUTO_INCREMENT PRIMARY KEY, user_id INT UNSIGNED NOT NULL DEFAULT 0, del BOOL,
    name VARCHAR(100), email VARCHAR(100) NOT NULL, firstname VARCHAR(100), surname VARCHAR(100), vcard TEXT,
    CONSTRAINT user_id_fk_contacts FOREIGN KEY (user_id) REFERENCES users (user_id)
) CHARSET utf8;
CREATE TABLE identities (
    identity_id INT AUTO_INCREMENT PRIMARY KEY, user_id INT UNSIGNED NOT NULL DEFAULT 0, del BOOL,
    name VARCHAR(100) NOT NULL, organization VARCHAR(100) NOT NULL, email VARCHAR(100) NOT NULL,
    `reply-to` VARCHAR(100) NOT NULL, bcc VARCHAR(100) NOT NULL, signature TEXT NOT NULL,
    CONSTRAINT user_id_fk_identities FOREIGN KEY (user_id) REFERENCES users (user_id)
) CHARSET utf8;
