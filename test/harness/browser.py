"""A user of the console in Chromium. With SCREENSHOTS set to a folder, the tests save their pages there."""

import os
from pathlib import Path

from selenium.common.exceptions import WebDriverException
from selenium.webdriver.common.by import By

from harness.waiting import wait_until

MARKUP = "<img src onerror=f()><script>f()</script><b id=injected>b</b>"    # short enough for a name


class Visitor:
    def __init__(self, driver, url):
        self.driver, self.url = driver, url

    def find(self, selector):
        return self.driver.find_elements(By.CSS_SELECTOR, selector)

    def text(self, selector="main"):
        """In one step, because a refresh can replace the elements."""
        return self.driver.execute_script(
            "return [...document.querySelectorAll(arguments[0])].map(each => each.innerText.trim()).join('\\n')", selector)

    def words(self, selector="main"):
        return " ".join(self.text(selector).split())

    def wait_for(self, text, selector="main"):
        """Without any click or reload."""
        wait_until(lambda: text in self.words(selector), 30, f"the page shows {text!r}", interval=0.1)

    def shows_markup_as_text(self):
        return MARKUP in self.text() and not self.find("#injected, #live script, main img")

    def fill(self, **fields):
        for name, value in fields.items():
            self.driver.find_element(By.NAME, name).send_keys(value)

    def replace(self, **fields):
        for name, value in fields.items():
            self.driver.execute_script("document.getElementsByName(arguments[0])[0].value = arguments[1]", name, value)

    def click(self, label):
        """Follows the first link or button with that label, and waits for the next page."""
        def has_loaded():
            try:
                return self.driver.execute_script("return !window.leaving && document.readyState == 'complete'")
            except WebDriverException:      # between the pages
                return False

        self.driver.execute_script("window.leaving = true")
        self.driver.find_element(By.XPATH, f"(//a | //button)[normalize-space() = '{label}']").click()
        wait_until(has_loaded, 10, f"{label} leads to a page")

    def log_in(self, role, password, path="/"):
        self.driver.get(self.url + path)
        self.fill(role=role, password=password)
        self.click("Log in")

    def charted(self, name="delivered"):
        """The figure beside a chart, once that has loaded."""
        text = self.driver.execute_script("return frames[0].document.getElementById(arguments[0])?.textContent", name)
        return int((text or "0").replace(",", ""))

    def emulate(self, width, scheme):
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride",
                                    {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": False})
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": scheme}]})

    def screenshot(self, name):
        if folder := os.environ.get("SCREENSHOTS"):
            self.driver.save_screenshot(str(Path(folder) / f"{name}.png"))
