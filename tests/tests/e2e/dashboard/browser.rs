//! Drives Chromium through the WebDriver protocol, and locates elements by their visible text.

use std::{os::unix::fs::MetadataExt as _, path::Path, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use dm_tests::{ChildProcess, Program, Scratch, cache_dir, free_port, wait_until_value};
use serde_json::{Value as Json, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
};

pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
/// The only host name that the browser resolves. It maps to 127.0.0.1 to simulate DNS rebinding.
pub(super) const REBINDING_HOST: &str = "rebound.test";
pub(super) const TAB: &str = "\u{e004}";
pub(super) const ENTER: &str = "\u{e007}";
pub(super) const ESCAPE: &str = "\u{e00c}";
pub(super) const END: &str = "\u{e010}";
const SELECT_ALL: &str = "\u{e009}a\u{e000}";
const DESKTOP: (u32, u32) = (1280, 800);
const PHONE: (u32, u32) = (375, 720);

/// A headless browser with a fresh profile. Dropping it stops the browser.
pub(crate) struct Browser {
    driver: String,
    session: String,
    _processes: [ChildProcess; 2],
    _profile: Scratch,
}

impl Browser {
    pub(crate) async fn start() -> Result<Self> {
        Self::start_with(Scratch::new("browser")?).await
    }

    /// Starts a browser with `home` as its home directory, which may contain certificates.
    pub(super) async fn start_with(home: Scratch) -> Result<Self> {
        let (debugger, port) = (free_port(), free_port());
        let is_root = std::fs::metadata(home.path())?.uid() == 0;
        let browser = Program::new("chromium")
            .args([
                "--headless",
                "--disable-gpu",
                "--disable-quic",
                "--no-first-run",
                "--disable-sync",
                "--lang=en-US",
            ])
            .args(["--disable-background-networking", "--disable-component-update", "--hide-scrollbars"])
            .arg("--no-proxy-server")
            .arg(format!(
                "--host-resolver-rules=MAP {REBINDING_HOST} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
            ))
            .args(is_root.then_some("--no-sandbox"))
            .arg(format!("--remote-debugging-port={debugger}"))
            .arg(format!("--user-data-dir={}", home.path().join("profile").display()))
            .arg("about:blank")
            .env("HOME", home.path())
            .env("TMPDIR", home.path())
            .output_to(home.path().join("chromium.log"))
            .start()?;
        let driver = Program::new("chromedriver").arg(format!("--port={port}"));
        let driver = driver.output_to(home.path().join("chromedriver.log")).start()?;
        let address = format!("127.0.0.1:{port}");
        let capabilities = json!({"capabilities": {"alwaysMatch": {
            "goog:chromeOptions": {"debuggerAddress": format!("127.0.0.1:{debugger}")},
            "goog:loggingPrefs": {"browser": "SEVERE"},
        }}});
        let session = wait_until_value(WAIT_TIMEOUT, "the browser", async || {
            Ok(post(&address, "/session", &capabilities).await?["sessionId"].as_str().map(str::to_owned))
        })
        .await?;
        let browser = Self { driver: address, session, _processes: [driver, browser], _profile: home };
        browser.resize(DESKTOP).await?;
        Ok(browser)
    }

    /// Sends a WebDriver command to this session and returns its value.
    async fn command(&self, name: &str, body: Json) -> Result<Json> {
        post(&self.driver, &format!("/session/{}/{name}", self.session), &body).await
    }

    /// Sends a Chrome DevTools Protocol command and returns its result.
    async fn devtools(&self, cmd: &str, params: Json) -> Result<Json> {
        self.command("goog/cdp/execute", json!({"cmd": cmd, "params": params})).await
    }

    async fn resize(&self, (width, height): (u32, u32)) -> Result<()> {
        let screen = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.devtools("Emulation.setDeviceMetricsOverride", screen).await.map(drop)
    }

    pub(super) async fn set_time_zone(&self, name: &str) -> Result<()> {
        self.devtools("Emulation.setTimezoneOverride", json!({"timezoneId": name})).await.map(drop)
    }

    pub(crate) async fn open(&self, url: &str) -> Result<()> {
        self.command("url", json!({"url": url})).await.map(drop)
    }

    /// Runs JavaScript in the page with `arguments`, and returns its result.
    pub(crate) async fn run_script(&self, script: &str, arguments: &[&str]) -> Result<Json> {
        self.command("execute/sync", json!({"script": script, "args": arguments})).await
    }

    /// Returns the visible text of all elements that match `selector`, with whitespace collapsed.
    pub(super) async fn text(&self, selector: &str) -> Result<String> {
        let script = "return [...document.querySelectorAll(arguments[0])].map(e => e.innerText).join(' ')";
        let text = self.run_script(script, &[selector]).await?;
        Ok(text.as_str().context("no text")?.split_whitespace().collect::<Vec<_>>().join(" "))
    }

    /// Waits until the elements that match `selector` show all `texts`, and returns their text.
    pub(super) async fn wait_for_text(&self, selector: &str, texts: &[&str]) -> Result<String> {
        wait_until_value(WAIT_TIMEOUT, format!("{texts:?} in `{selector}`"), async || {
            let text = self.text(selector).await?;
            ensure!(
                texts.iter().all(|wanted| text.contains(wanted)),
                "the page shows: {}",
                self.text("body").await?
            );
            Ok(Some(text))
        })
        .await
    }

    /// Waits until `script` returns `true`.
    pub(crate) async fn wait_for_script(&self, script: &str) -> Result<()> {
        wait_until_value(WAIT_TIMEOUT, script, async || {
            ensure!(
                self.run_script(script, &[]).await? == true,
                "the page shows: {}",
                self.text("body").await?
            );
            Ok(Some(()))
        })
        .await
    }

    /// Performs the WebDriver `action` on the element that `script` returns, and retries until it succeeds.
    async fn act_on_element(&self, script: &str, arguments: &[&str], action: &str, body: Json) -> Result<()> {
        wait_until_value(WAIT_TIMEOUT, format!("{action} at {arguments:?}"), async || {
            let found = self.run_script(script, arguments).await?;
            let Some(id) = found.as_object().and_then(|found| found.values().next()?.as_str()) else {
                bail!("the page shows: {}", self.text("body").await?);
            };
            self.command(&format!("element/{id}/{action}"), body.clone()).await.map(Some)
        })
        .await
        .map(drop)
    }

    /// Clicks the button, link or option inside the selector `within` whose label starts with `text`.
    pub(crate) async fn click(&self, within: &str, text: &str) -> Result<()> {
        let script = "return [...document.querySelectorAll(`${arguments[0]} :is(button, a, label.choice):not([aria-disabled=true])`)]
            .find(e => e.innerText.trim().startsWith(arguments[1]))";
        self.act_on_element(script, &[within, text], "click", json!({})).await
    }

    /// Clicks a button of the dialog and waits until the dialog has closed.
    pub(super) async fn confirm(&self, text: &str) -> Result<()> {
        self.click("dialog .actions", text).await?;
        self.wait_for_dialog_close().await
    }

    pub(super) async fn wait_for_dialog_close(&self) -> Result<()> {
        self.wait_for_script("return !document.querySelector('dialog').open").await
    }

    /// Replaces the content of the field with this label, and moves the focus out of the field.
    pub(super) async fn fill(&self, label: &str, text: &str) -> Result<()> {
        self.fill_within("body", label, text).await
    }

    /// Fills the field with this label inside the selector `within`.
    pub(super) async fn fill_within(&self, within: &str, label: &str, text: &str) -> Result<()> {
        self.send_keys_within(within, label, &format!("{SELECT_ALL}{text}{TAB}")).await
    }

    /// Presses keys in the field with this label.
    pub(super) async fn send_keys(&self, label: &str, keys: &str) -> Result<()> {
        self.send_keys_within("body", label, keys).await
    }

    async fn send_keys_within(&self, within: &str, label: &str, keys: &str) -> Result<()> {
        let script = "return [...document.querySelectorAll(`${arguments[1]} :is(input, textarea, select)`)]
            .find(e => (e.labels[0]?.innerText ?? e.ariaLabel ?? '').startsWith(arguments[0]))";
        self.act_on_element(script, &[label, within], "value", json!({"text": keys})).await
    }

    /// Clicks "Save as a file" inside the selector `within`, and returns the content of the SQL file.
    pub(super) async fn download(&self, within: &str) -> Result<String> {
        let directory = Scratch::new("downloads")?;
        let behavior = json!({"behavior": "allow", "downloadPath": directory.path()});
        self.devtools("Browser.setDownloadBehavior", behavior).await?;
        self.click(within, "Save as a file").await?;

        wait_until_value(WAIT_TIMEOUT, "the saved file", async || {
            let mut paths = std::fs::read_dir(directory.path())?.flatten().map(|entry| entry.path());
            let path =
                paths.find(|path| path.extension().is_some_and(|end| end == "sql")).context("no file")?;
            Ok(Some(std::fs::read_to_string(path)?).filter(|text| !text.is_empty()))
        })
        .await
    }

    /// Presses a key in the focused element.
    pub(super) async fn press(&self, key: &str) -> Result<()> {
        let strokes = json!([{"type": "keyDown", "value": key}, {"type": "keyUp", "value": key}]);
        self.command("actions", json!({"actions": [{"type": "key", "id": "keyboard", "actions": strokes}]}))
            .await
            .map(drop)
    }

    /// Presses Tab until the element with this text has the focus.
    pub(super) async fn tab_to(&self, text: &str) -> Result<()> {
        for _ in 0..40 {
            self.press(TAB).await?;
            if self.text(":focus").await? == text {
                return Ok(());
            }
        }
        bail!("the keyboard does not reach `{text}`")
    }

    /// Saves screenshots at desktop and phone size. Also verifies that the page fits the width, shows no
    /// undefined values, loads nothing from other hosts and has logged no errors.
    pub(super) async fn screenshot(&self, name: &str) -> Result<()> {
        for (size, suffix) in [(PHONE, "-phone"), (DESKTOP, "")] {
            self.resize(size).await?;
            let page = self
                .run_script("const e = document.documentElement; return [e.scrollWidth, e.scrollHeight]", &[])
                .await?;
            let clip = json!({"x": 0, "y": 0, "width": size.0, "height": page[1], "scale": 1});
            let picture = self
                .devtools("Page.captureScreenshot", json!({"captureBeyondViewport": true, "clip": clip}))
                .await?;
            let dir = cache_dir().join("screenshots");
            std::fs::create_dir_all(&dir)?;
            let bytes = BASE64_STANDARD.decode(picture["data"].as_str().context("no picture")?)?;
            std::fs::write(dir.join(format!("{name}{suffix}.png")), bytes)?;
            ensure!(page[0] == size.0, "{name} is {} pixels wide on a screen of {}", page[0], size.0);
        }
        let text = self.text("body").await?;
        ensure!(
            ["undefined", "NaN", "[object"].iter().all(|word| !text.contains(word)),
            "{name} shows: {text}"
        );
        let foreign = "return performance.getEntriesByType('resource').map(e => e.name).filter(url => !url.startsWith(location.origin))";
        let foreign = self.run_script(foreign, &[]).await?;
        ensure!(foreign == json!([]), "the page requested {foreign} from other hosts");
        // Network errors are expected, because tests kill masters.
        let log = self.command("se/log", json!({"type": "browser"})).await?;
        let errors: Vec<&Json> =
            log.as_array().context("no log")?.iter().filter(|line| line["source"] != "network").collect();
        ensure!(errors.is_empty(), "the page has logged {errors:?}");
        Ok(())
    }

    /// Returns `outcome`, after saving a screenshot if it is an error.
    pub(super) async fn screenshot_on_failure(&self, name: &str, outcome: Result<()>) -> Result<()> {
        match outcome {
            Ok(()) => Ok(()),
            Err(error) => Err(error.context(format!(
                "screenshot {name}-failed: {:?}",
                self.screenshot(&format!("{name}-failed")).await
            ))),
        }
    }
}

/// Creates a home directory in which the browser trusts `ca.pem` from `certificates` and presents the
/// certificate of `user` without a prompt.
pub(super) fn home_with_certificate(certificates: &Path, user: &str) -> Result<Scratch> {
    let home = Scratch::new("browser")?;
    let script = r#"set -e; mkdir -p .pki/nssdb profile/Default; db=sql:.pki/nssdb
        certutil -N -d $db --empty-password
        certutil -A -d $db -n ca -t C,, -i "$1/ca.pem"
        openssl pkcs12 -export -in "$1/$2.pem" -inkey "$1/$2.key" -out person.p12 -passout pass:
        pk12util -d $db -i person.p12 -W ''"#;
    let mut shell = std::process::Command::new("sh");
    let output =
        shell.args(["-c", script, "sh"]).arg(certificates).arg(user).current_dir(home.path()).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let rule = json!({"auto_select_certificate": {"https://127.0.0.1:*,*": {"setting": {"filters": [{}]}}}});
    let preferences = json!({"profile": {"content_settings": {"exceptions": rule}}});
    std::fs::write(home.path().join("profile/Default/Preferences"), preferences.to_string())?;
    Ok(home)
}

/// Sends a WebDriver request and returns its value. The response is read by `Content-Length`, because the
/// driver keeps the connection open.
async fn post(driver: &str, path: &str, body: &Json) -> Result<Json> {
    let exchange = async {
        let mut stream = BufReader::new(TcpStream::connect(driver).await?);
        let body = body.to_string();
        let request =
            format!("POST {path} HTTP/1.1\r\nHost: {driver}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).await?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(stream.read_line(&mut head).await? > 0, "the driver's response is truncated: {head}");
        }
        let length = head
            .lines()
            .find_map(|line| line.to_lowercase().strip_prefix("content-length:")?.trim().parse().ok());
        let mut response = vec![0; length.context("the driver's response has no Content-Length")?];
        stream.read_exact(&mut response).await?;
        let value = serde_json::from_slice::<Json>(&response)?["value"].take();
        ensure!(head.starts_with("HTTP/1.1 200"), "{path}: {}", value["message"]);
        Ok(value)
    };
    tokio::time::timeout(WAIT_TIMEOUT, exchange).await.context("the request to the driver timed out")?
}
