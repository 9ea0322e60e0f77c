// Routing and refreshing.
import { api, clearProblems, showProblems } from "./api.js";
import { latency, overview } from "./cluster.js";
import { deadLetters } from "./dead-letters.js";
import { group, groups } from "./groups.js";
import { isChinese, switchLanguage, t } from "./i18n.js";
import { LoginNeeded, logIn, logOut, showSession } from "./login.js";
import { messages } from "./messages.js";
import { byId, el, messageOf, sleep } from "./parts.js";
import { topic, topics } from "./topics.js";
import { waiting } from "./waiting.js";

/** @type {Map<string, (fields: Fields) => Page>} */
const PAGES = new Map(
  Object.entries({ overview, topics, topic, groups, group, messages, waiting, "dead-letters": deadLetters, latency }),
);
const TABS = {
  overview: t("Cluster"),
  topics: t("Topics"),
  groups: t("Groups"),
  messages: t("Messages"),
  waiting: t("Waiting"),
  "dead-letters": t("Dead letters"),
  latency: t("Latency"),
};
const REFRESH_MS = 2000;

/** @type {Page | null} */
let current = null;

async function route() {
  const [name, query] = location.hash.slice(2).split("?");
  const fields = Object.fromEntries(new URLSearchParams(query));
  clearProblems();
  const page = (current = (PAGES.get(name) ?? overview)(fields));
  const section = page.section ?? (PAGES.has(name) ? name : "overview");
  byId("tabs").replaceChildren(
    ...Object.entries(TABS).map(([tab, label]) =>
      el("a", { href: `#/${tab}`, ariaCurrent: tab === section ? "page" : null }, label),
    ),
  );
  document.title = `${page.title} · UringMQ`;
  byId("page").replaceChildren(el("h1", {}, page.title), ...page.nodes);
  for (let isFirst = true; page.call && page === current; isFirst = false) {
    try {
      if (isFirst || !document.hidden) page.update?.(await api(page.call, fields));
    } catch (error) {
      if (page === current) showProblems(page.call, [messageOf(error)]);
      if (error instanceof LoginNeeded) return;
    }
    await sleep(isFirst ? REFRESH_MS / 2 : REFRESH_MS);
  }
}

document.documentElement.lang = isChinese ? "zh-CN" : "en";
Object.assign(byId("language"), { textContent: isChinese ? "English" : "中文", onclick: switchLanguage });
byId("account").onclick = async () => {
  if ((await showSession()).user) {
    await logOut();
    route();
  } else if (await logIn()) {
    route();
  }
};
addEventListener("hashchange", route);
route();
showSession().catch((error) => showProblems("session", [messageOf(error)]));
