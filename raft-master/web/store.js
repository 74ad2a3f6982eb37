// The shared state of the page.

/** Data that is older than this is shown as out of date. */
const STALE_MS = 7000;

export const store = {
  session: null,
  overview: null,
  /** `performance.now()` when the overview was requested. The browser's wall clock may differ from the leader's. */
  receivedAt: 0,
  /** The error of the last refresh, if it failed. */
  error: null,
  dialog: null,
  notice: "",
  /** Set by `main.js`. */
  draw() {},
  async refresh() {},
};

export const ageMs = () => performance.now() - store.receivedAt;
export const isStale = () => Boolean(store.error) || ageMs() > STALE_MS;
/** Returns the current time according to the leader's clock. */
export const nowMs = () => store.overview.nowMs + ageMs();

const ROLES = ["viewer", "operator", "admin", "node"];
/** Returns true if the user has at least `role`. This only hides controls; the masters authorise every request. */
export const hasRole = (role) => ROLES.indexOf(store.session.role) >= ROLES.indexOf(role);

/**
 * Starts `work` and returns its state `{ pending, value, error, startedMs }`, which is updated and drawn when the work ends.
 * Until then, `value` is that of the `previous` state.
 */
export function inBackground(work, previous) {
  const state = { pending: true, value: previous?.value, startedMs: nowMs() };
  const finish = (value, error) => {
    Object.assign(state, { pending: false, value, error });
    store.draw();
  };
  work().then(finish, (error) => finish(undefined, error));
  return state;
}

/** Shows a notification for a few seconds. */
export function notify(text) {
  store.notice = text;
  setTimeout(() => {
    if (store.notice === text) store.notice = "";
  }, 6000);
  store.draw();
}

/** The fallback for browsers without local storage. It lasts until the page is closed. */
const preferences = {};
/** Returns a browser preference, after setting it if `value` is given. */
export function preference(name, value) {
  if (value !== undefined) preferences[name] = value;
  try {
    if (value !== undefined) localStorage.setItem(`raft-dm.${name}`, value);
    return localStorage.getItem(`raft-dm.${name}`);
  } catch {
    return preferences[name] ?? null;
  }
}
