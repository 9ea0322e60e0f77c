"""The report of `uringmq bench` in Chromium, wide and narrow."""

import copy
import json
import subprocess

import pytest
from pages import picture
from support import PATIENCE_S, URINGMQ

HOSTILE = '<img src=x onerror="alert(1)"></script>&amp;'
LONG = "flushDiskType=ASYNC_FLUSH spinBeforeParkUs=100 ioBackend=io_uring aVeryLongKeyWithoutAnySpaceInItAtAll_{}=1073741824"

# The texts that lie outside the screen, their cell or their chart, and those that cover another.
FAULTS = """() => {
  const faults = [], lines = [];
  const walker = document.createTreeWalker(document.querySelector("main"), NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    const node = walker.currentNode, text = node.data.trim();
    if (!text || !node.parentElement.checkVisibility()) continue;
    const range = document.createRange();
    range.selectNode(node);
    const box = node.parentElement.closest("svg, td, th, li, dt, dd, main").getBoundingClientRect();
    for (const line of range.getClientRects()) {
      // A space at the end of a line may hang over the edge.
      const isOutside = line.left < box.left - 1 || line.right > Math.min(box.right, innerWidth) + 5 || line.top < box.top - 1 || line.bottom > box.bottom + 1;
      if (isOutside) faults.push(`cut off: ${text}`);
      if (line.height < 9) faults.push(`too small: ${text}`);
      lines.push({ text, line });
    }
    if (/^[\\d.,]+$/.test(text) && range.getClientRects().length > 1) faults.push(`wrapped: ${text}`);
  }
  lines.sort((a, b) => a.line.top - b.line.top);
  lines.forEach(({ text, line }, index) => {
    for (let next = index + 1; next < lines.length && lines[next].line.top < line.bottom - 2; next++) {
      const other = lines[next];
      if (Math.min(line.right, other.line.right) - Math.max(line.left, other.line.left) > 1) faults.push(`${text} covers ${other.text}`);
    }
  });
  return faults;
}"""


def bench(*words):
    subprocess.run([URINGMQ, "bench", *map(str, words)], check=True, capture_output=True, timeout=5 * PATIENCE_S)


@pytest.fixture(scope="module")
def sweep(tmp_path_factory):
    directory = tmp_path_factory.mktemp("sweep")
    shape = "--conf warmAheadBytes=0 --conf mappedFileSizeCommitLog=8388608 --rounds 2 --secs 0.5 --warmup 0 --rate 200,1000 --conns 2 --inflight 2"
    bench("sweep", "--set", "messageDelayLevel=1s,2s", "--set", f"{HOSTILE.replace('=', ':')}=1", *shape.split(), "--dir", directory, "--save", directory / "result.json")
    return json.loads((directory / "result.json").read_text())


def with_sides(sweep, count):
    """Repeats the measured sides under long names, each slower than the one before. From the tenth on, all figures have six digits."""
    result = {**sweep, "sides": [copy.deepcopy(sweep["sides"][number % 2]) for number in range(count)]}
    for number, side in enumerate(result["sides"][2:], 2):
        side["name"] = LONG.format(number)
        side["server"]["settings"]["brokerName"] = HOSTILE
        for load in side["loads"]:
            load["curves"] = [[[percentile, ms * 1.5**number] for percentile, ms in curve] for curve in load["curves"]]
            for figure in load["figures"]:
                figure["rounds"] = [value * 1.5**number if number < 9 else 100_000 + 1000 * number + turn for turn, value in enumerate(figure["rounds"])]
    return result


def open_report(browser, directory, *results):
    files = [directory / f"{number}.json" for number in range(len(results))]
    for file, result in zip(files, results, strict=True):
        file.write_text(json.dumps(result))
    bench("report", *files, "--html", directory / "report.html")
    tab = browser.new_page()
    tab.goto((directory / "report.html").as_uri())
    return tab


@pytest.mark.parametrize("counts", [[2], [4], [16], [4, 4]])
def test_no_label_is_cut_off_or_covers_another(browser, tmp_path, sweep, counts):
    tab = open_report(browser, tmp_path, *(with_sides(sweep, count) for count in counts))
    assert tab.locator("svg text").count() > 20
    for width in [1280, 830, 360]:
        tab.set_viewport_size({"width": width, "height": 900})
        assert tab.evaluate(FAULTS) == [], width
        assert tab.evaluate("document.documentElement.scrollWidth") == width
        picture(tab, f"report-{'-'.join(map(str, counts))}-{width}")
    tab.close()


def test_the_check_finds_a_label_that_is_cut_off_or_covered(browser, tmp_path, sweep):
    tab = open_report(browser, tmp_path, sweep)
    tab.add_style_tag(content="svg text { font-size: 60px }")
    faults = " ".join(tab.evaluate(FAULTS))
    assert "cut off: " in faults and " covers " in faults
    tab.close()


def test_a_settings_text_stays_text(browser, tmp_path, sweep):
    tab = open_report(browser, tmp_path, with_sides(sweep, 4))
    name = f"messageDelayLevel=2s {HOSTILE.replace('=', ':')}=1"
    assert tab.locator("img").count() == 0 and tab.locator("script").count() == 1
    for selector, text in [(".verdict", name), ("figure li", name), ("tbody th", name), ("td code", f"brokerName={HOSTILE}"), ("main > pre", "<img src")]:
        assert any(text in shown for shown in tab.locator(selector).all_text_contents()), selector
    tab.close()
