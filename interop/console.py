"""Chromium uses the console of a shop under load, and axe-core looks at each page for names and contrast.

    PYTHONPATH=target/clients/python-playwright python3 interop/console.py target/release/synod target/clients

Any error of a script, and any request that leaves the console, fails the suite.
"""

import re
import sys
from pathlib import Path

import console_async
import console_zookeeper
from console_stage import PATIENCE_MS, ask, origin, staged, window
from playwright.sync_api import expect

# Each address, and what shows that the page has come with content. Traces and sagas are found on the way.
PAGES = {
    "/": ".problem .differences",
    "/services": "[id^=instance-list]",
    "/service?name=order-next": ".pairs dd",
    "/map": ".edge.bad",
    "/traces": ".dot.bad",
    "/hot": ".meter",
    "/logs": ".rows div",
    "/metrics?name=synod.instance.memory&with=synod.request.duration": ".instrument tbody tr",
    "/changes": ".mark.change",
    "/diff": ".document .added",
    "/releases": "#release-2",
    "/configs": "#config-prices",
    "/config?name=banner": ".document .added",
    "/secrets": "#secret-token .busy",
    "/secret?name=token": "#uses .good",
    "/events": "tr[id^=e]",
    "/subscription?name=picky": ".item",
    "/sagas": ".steps",
    "/store": "tbody .good",
    "/keys?key=jobs/shop/order-next": "details ins",
    "/gateway?url=/api/tally/x": ".problem.good",
    "/nowhere": ".empty",
}

MARKUP = "<img src=x onerror=alert(1)><script>alert(2)</script>"
SECRET = "hunter2-of-the-shop"
MORE = f"""
[config.banner]
value = "Welcome"

[secret.token]
generate = "32B"

[service.picky]
run = "python3 picky.py"
ports = {{ http = "auto" }}
env = {{ PASSWORD = "{SECRET}" }}
files = {{ banner = "config.banner", token = "secret.token" }}
reload = "none"

[subscription.picky]
on = ["odd.*"]
to = "picky:/"

[saga.refund]
on = "refund.asked"
deadline = "1h"
steps = [{{ name = "boss", approval = "Pay it back?" }}]
"""
# Refuses events until there is a file `willing`, and prints the paths that it is asked for.
PICKY = f"""
import http.server, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.answer(200 if os.path.exists("willing") else 422)
    def do_GET(self):
        print("asked for", self.path, {MARKUP!r}, flush=True)
        self.answer(200)
    def answer(self, status):
        self.send_response(status)
        self.send_header("Content-Length", "{len(MARKUP)}")
        self.end_headers()
        self.wfile.write({MARKUP.encode()!r})
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
OVERFLOWING = """() => [...document.querySelectorAll("html, main *")].filter((element) =>
    element.tagName === "HTML" ? element.scrollWidth > innerWidth
        : !element.closest(".map, .rows, .cut, [data-row], tbody th") && element.getBoundingClientRect().right > innerWidth + 1
).map((element) => element.outerHTML.slice(0, 120))"""
VIOLATIONS = """async () => (await axe.run({ resultTypes: ["violations"], runOnly: ["wcag2a", "wcag2aa", "wcag21aa"] })).violations
    .map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`)"""


class Watched:
    """A browser that has opened a link, and what has gone wrong in it."""

    def __init__(self, browser, link, **look):
        self.page, self.origin, self.faults = window(browser, **look), origin(link), []
        self.page.on("pageerror", lambda error: self.faults.append(str(error)))
        self.page.on("dialog", lambda dialog: self.faults.append(f"a script ran: {dialog.message}"))
        self.page.on("console", self.on_message)
        self.page.on("request", lambda asked: asked.url.startswith(self.origin) or self.faults.append(asked.url))
        self.page.goto(link)
        assert "token" not in self.page.url, self.page.url

    def on_message(self, message):
        # A page that is not found, and a daemon that restarts, are tried on purpose.
        if message.type == "error" and "Failed to load resource" not in message.text:
            self.faults.append(message.text)

    def open(self, path):
        self.page.goto(self.origin + path)
        return self.page

    def confirm(self, button):
        self.page.get_by_role("button", name=button, exact=True).first.click()
        self.page.get_by_role("dialog").get_by_role("button", name=button).click()

    def close(self):
        assert not self.faults, self.faults
        self.page.close()


def from_a_red_edge_to_the_change(stage, watched):
    page = watched.open("/map")
    expect(page.get_by_role("link", name=re.compile("^checkout to payment: .*p99"))).to_be_visible()
    expect(page.locator(".edge[aria-label^='order to events']")).to_be_attached()
    expect(page.get_by_role("link", name=re.compile("^order to stock: .*p99"))).to_be_visible()
    expect(page.locator(".edge.bad")).to_have_count(0)
    text = stage.manifest.read_text()
    stage.manifest.write_text(text.replace('VERSION = "next"', 'VERSION = "next"\nenv.STOCK_URL = "http://127.0.0.1:1"'))
    stage.up()
    expect(page.locator(".edge.bad")).to_have_attribute("aria-label", re.compile("^gateway to order-next: "))
    page.locator(".edge.bad rect").click()
    page.locator("tr:has(.stand.bad) th a").first.click()
    expect(page.locator(".span.failed[aria-current]")).to_contain_text("order-next")
    expect(page.locator(".waterfall .said.bad")).to_contain_text("127.0.0.1:1 failed")
    trace = page.url.removeprefix(watched.origin)
    page.locator("#span").get_by_role("link", name="Release 2").first.click()
    expect(page.locator(".compared dt")).to_have_text(["service.order-next.env.STOCK_URL"])
    page.go_back()
    page.get_by_role("link", name="View logs", exact=True).click()
    expect(page.locator(".rows .bad")).to_contain_text("127.0.0.1:1 failed")
    return trace


def values_change_on_open_pages(stage, watched):
    page = watched.open("/service?name=picky")
    page.get_by_role("link", name="secret token v1", exact=True).click()
    expect(page.locator("#version-1")).to_be_visible()
    (stage.folder / "token").write_text(SECRET)
    stage.synod("secret", "rotate", "token", "--app", "shop", "--file", "token", "--message", MARKUP)
    expect(page.locator("main .banner")).to_contain_text("Version 1 is still offered")
    page.keyboard.press("Control+k")
    page.keyboard.type("config banner")
    page.keyboard.press("Enter")
    expect(page.locator("#content pre")).to_have_text("Welcome")
    stage.synod("config", "set", "banner", MARKUP, "--app", "shop", "--message", MARKUP)
    expect(page.locator(".document .added")).to_have_text(f"+{MARKUP}")
    expect(page.locator("#uses tbody tr")).to_have_text([re.compile(r"banner v2\s+current picky-0")])
    page.get_by_role("link", name="Version 1", exact=True).click()
    expect(page.locator("#content pre")).to_have_text("Welcome")


def every_page(browser, link, look, pages, axe):
    watched = Watched(browser, link, **look)
    for path, content in pages.items():
        page = watched.open(path)
        expect(page.locator(content).first, path).to_be_attached()
        page.evaluate(axe)
        faults = page.evaluate(VIOLATIONS) + page.evaluate(OVERFLOWING)
        assert not faults, (path, look, faults)
        assert SECRET not in page.content() and not page.locator("main img, main script").count(), path
    watched.close()


def by_keys_alone(watched):
    page = watched.open("/")
    page.keyboard.type("gs")
    expect(page.get_by_role("heading", level=1)).to_have_text("Services")
    page.keyboard.press("j")
    page.keyboard.press("Enter")
    expect(page).to_have_url(re.compile("/service\\?.*name="))
    page.keyboard.press("Control+k")
    page.keyboard.type("logs of pick")
    page.keyboard.press("Enter")
    expect(page).to_have_url(re.compile("/logs\\?.*service=picky"))


def logs_are_followed_and_stay_text(stage, watched):
    page = watched.open("/logs?service=picky")
    page.locator("#lines[data-read=whole]").wait_for()
    page.get_by_role("searchbox").fill("asked for /one")
    expect(page.get_by_text("No matching lines yet")).to_be_visible()
    expect(page).to_have_url(re.compile("text=asked"))
    for path in ["/two", "/one"]:
        assert ask(stage.gateway_port(), "picky.shop.localhost", "GET", path) == 200
    expect(page.locator(".rows div")).to_have_text([re.compile(re.escape(f"asked for /one {MARKUP}"))])
    expect(page.get_by_role("searchbox")).to_be_focused()
    expect(page.locator(".count")).to_contain_text("1 line, following")
    page.locator(".rows div").click()
    expect(page.locator(".chosen pre")).to_contain_text(MARKUP)
    page.get_by_role("button", name="Follow").click()
    expect(page.locator(".chosen")).to_be_hidden()
    page.locator(".histogram [data-zoom]:has(i)").click()
    expect(page).to_have_url(re.compile("text=asked.*range=10s&until="))
    expect(page.locator(".count")).to_have_text("1 line.")
    page.get_by_role("link", name="All", exact=True).click()
    expect(page.locator(".count")).to_contain_text("1 line, following")


def actions_ask_and_stand_on_the_timeline(stage, watched, saga):
    page = watched.open("/service?name=picky")
    page.get_by_role("button", name="Stop").click()
    page.get_by_role("button", name="Cancel").click()
    # The page changes in place.
    page.evaluate("document.querySelector('h1').kept = true")
    watched.confirm("Stop")
    expect(page.locator(".verdict")).to_contain_text("stopped")
    watched.confirm("Start")
    expect(page.locator(".verdict")).to_contain_text("ready")
    assert page.evaluate("document.querySelector('h1').kept")
    (stage.manifest.parent / "willing").touch()
    watched.open("/subscription?name=picky")
    expect(page.locator(".item .bad")).to_contain_text(MARKUP)
    watched.confirm("Retry")
    expect(page.locator(".item")).to_have_count(0)
    watched.open(saga)
    watched.confirm("Approve")
    expect(page.locator(".verdict")).to_contain_text("done")
    deeds = ["a tester approved step boss", "a tester retried the dead letter", "a tester restarted", "a tester stopped"]
    expect(watched.open("/changes").locator(".timeline li", has_text="a tester")).to_contain_text(deeds)


def a_page_outlasts_the_daemon_and_not_its_session(stage, watched):
    page = watched.open("/")
    stage.synod("daemon", "stop")
    expect(page.locator("#offline")).to_be_visible()
    page.keyboard.type("gs")
    stage.synod("daemon", "start")
    stage.synod("stop", "shop/mail")
    expect(page.locator("#row-mail")).to_contain_text("stopped")
    expect(page.locator("#offline")).to_be_hidden()
    stage.synod("console", "--revoke")
    expect(page.get_by_role("heading", level=1)).to_have_text("This browser is not signed in")


def main(synod, clients):
    axe = (Path(clients) / "axe-core/node_modules/axe-core/axe.min.js").read_text()
    expect.set_options(timeout=PATIENCE_MS)
    with staged(Path(synod)) as (stage, browser):
        stage.manifest.write_text(stage.manifest.read_text() + MORE)
        (stage.manifest.parent / "picky.py").write_text(PICKY)
        console_zookeeper.enable(stage)
        first = re.search("console: (\\S+)", stage.up())[1]
        stage.synod("event", "publish", "--app", "shop", "odd.thing", "--subject", MARKUP)
        stage.synod("event", "publish", "--app", "shop", "refund.asked")
        watched = Watched(browser, stage.link("--name", "a tester"))
        console_zookeeper.browse_the_tree(stage, watched, clients, MARKUP, SECRET)
        with stage.load(per_second=10):
            trace = from_a_red_edge_to_the_change(stage, watched)
            values_change_on_open_pages(stage, watched)
            saga = watched.open("/sagas?saga=refund").locator("tbody th a").get_attribute("href")
            checkout = watched.open("/sagas?state=undone").locator("tbody th a").first.get_attribute("href")
            watched.open("/assets/icon.svg")
            pages = PAGES | {trace: "#span .differences", saga: ".course button", checkout: ".course .said"}
            pages |= console_zookeeper.PAGES
            every_page(browser, first, {}, pages, axe)
            for look in [{"scheme": "dark"}, {"width": 375}]:
                every_page(browser, stage.link(), look, pages, axe)
            by_keys_alone(watched)
            logs_are_followed_and_stay_text(stage, watched)
        viewer = Watched(browser, stage.link("--viewer"))
        expect(viewer.open("/service?name=picky").locator(".verdict")).to_be_visible()
        expect(viewer.page.locator("[data-post]")).to_have_count(0)
        viewer.close()
        actions_ask_and_stand_on_the_timeline(stage, watched, saga)
        console_async.place_order(stage)
        for check in console_async.CHECKS:
            check(stage, watched)
        stage.synod("down", "tix")
        a_page_outlasts_the_daemon_and_not_its_session(stage, watched)
        watched.close()
    print(f"{len(pages)} pages in light, dark and at a phone's width; a red edge led to its change")


if __name__ == "__main__":
    main(*sys.argv[1:])
