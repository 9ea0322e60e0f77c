// Routing and refreshing.
import { ageLine } from "./age.js";
import { api, clearProblems, showProblems } from "./api.js";
import { audit } from "./audit.js";
import { broker } from "./broker.js";
import { latency, overview } from "./cluster.js";
import { controllers } from "./controllers.js";
import { deadLetters } from "./dead-letters.js";
import { group, groups } from "./groups.js";
import { isChinese, switchLanguage, t } from "./i18n.js";
import { Forbidden, LoginNeeded, logIn, logOut, showSession } from "./login.js";
import { messages } from "./messages.js";
import { actions, byId, el, messageOf, note, sleep } from "./parts.js";
import { loadRights } from "./rights.js";
import { tier } from "./tier.js";
import { topic, topics } from "./topics.js";
import { users } from "./users.js";
import { waiting } from "./waiting.js";

/** @type {Map<string, (fields: Fields) => Page>} */
const PAGES = new Map(
  Object.entries({
    overview,
    topics,
    topic,
    groups,
    group,
    messages,
    waiting,
    "dead-letters": deadLetters,
    latency,
    broker,
    controllers,
    tier,
    users,
    audit,
  }),
);
const TABS = {
  overview: t("Cluster"),
  topics: t("Topics"),
  groups: t("Groups"),
  messages: t("Messages"),
  waiting: t("Waiting"),
  "dead-letters": t("Dead letters"),
  latency: t("Latency"),
  controllers: t("Controllers"),
  tier: t("Tier"),
  users: t("Users"),
  audit: t("Audit"),
};
/** The tabs that are hidden from a user without rights on the cluster. */
const CLUSTER_WIDE = new Set(["latency", "users", "controllers", "tier", "audit"]);
const REFRESH_MS = 2000;

/** @type {Page | null} */
let current = null;

async function route() {
  const [name, query] = location.hash.slice(2).split("?");
  const fields = Object.fromEntries(new URLSearchParams(query));
  clearProblems();
  byId("menu").ariaExpanded = "false";
  const page = (current = (PAGES.get(name) ?? overview)(fields));
  const section = page.section ?? (PAGES.has(name) ? name : "overview");
  byId("tabs").replaceChildren(
    ...Object.entries(TABS).map(([tab, label]) =>
      el(
        "a",
        {
          href: `#/${tab}`,
          className: CLUSTER_WIDE.has(tab) ? "cluster-wide" : "",
          ariaCurrent: tab === section ? "page" : null,
        },
        label,
      ),
    ),
  );
  document.title = `${page.title} · UringMQ`;
  const loading = note(t("Loading…"));
  const age = ageLine();
  const title = el("div", { className: "title" }, el("h1", {}, page.title), age);
  byId("page").replaceChildren(title, page.call ? loading : "", ...page.nodes);
  loadRights(page.subject ?? {});
  for (let isFirst = true; page.call && page === current; isFirst = false) {
    try {
      if (isFirst || !document.hidden) {
        const askedAt = Date.now();
        page.update?.(await api(page.call, fields));
        age.set(askedAt);
      }
    } catch (error) {
      if (page === current) showProblems(page.call, [messageOf(error)]);
      if (error instanceof LoginNeeded || error instanceof Forbidden) {
        // Leave neither empty cards nor figures from before the right was lost.
        // The outcome of a deletion stays, as it may have taken the last topic that this user could see.
        const outcome = document.getElementById("deletion-outcome") ?? "";
        const offer = error instanceof Forbidden && page.create ? actions(page.create) : "";
        if (page === current) byId("page").replaceChildren(el("h1", {}, page.title), outcome, offer);
        return;
      }
    }
    loading.remove();
    await sleep(isFirst ? REFRESH_MS / 2 : REFRESH_MS);
  }
}

document.documentElement.lang = isChinese ? "zh-CN" : "en";
Object.assign(byId("language"), { textContent: isChinese ? "English" : "中文", onclick: switchLanguage });
byId("account").onclick = async () => {
  if ((await showSession()).user) {
    await logOut();
  } else if (await logIn()) {
    route();
  }
};
const menu = Object.assign(byId("menu"), { textContent: t("Menu") });
menu.onclick = () => void (menu.ariaExpanded = String(menu.ariaExpanded !== "true"));
byId("tabs").onclick = () => void (menu.ariaExpanded = "false");
addEventListener("hashchange", route);
addEventListener("session", () => loadRights(current?.subject ?? {}));
route();
showSession().catch((error) => showProblems("session", [messageOf(error)]));
