// What the page knows, and how old that is.

/** Data that is older than this is shown as out of date. */
const STALE_MS = 7000;

export const store = {
  session: null,
  overview: null,
  /** `performance.now()` when the overview came: the browser's clock may differ from the leader's. */
  receivedAt: 0,
  /** Why the last refresh failed. */
  error: null,
  dialog: null,
  notice: "",
  /** Set by `main.js`. */
  draw() {},
  async refresh() {},
};

export const ageMs = () => performance.now() - store.receivedAt;
export const isStale = () => Boolean(store.error) || ageMs() > STALE_MS;
/** The present time by the leader's clock. */
export const nowMs = () => store.overview.nowMs + ageMs();

const ROLES = ["viewer", "operator", "admin", "node"];
/** Only hides buttons: the masters check each call. */
export const may = (role) => ROLES.indexOf(store.session.role) >= ROLES.indexOf(role);

/** Says for some seconds that something was done. */
export function notify(text) {
  store.notice = text;
  setTimeout(() => {
    if (store.notice === text) store.notice = "";
  }, 6000);
  store.draw();
}

/** A preference of this browser. One that stores nothing keeps it until the page is closed. */
const preferences = {};
export function preference(name, value) {
  if (value !== undefined) preferences[name] = value;
  try {
    if (value !== undefined) localStorage.setItem(`raft-dm.${name}`, value);
    return localStorage.getItem(`raft-dm.${name}`);
  } catch {
    return preferences[name] ?? null;
  }
}
