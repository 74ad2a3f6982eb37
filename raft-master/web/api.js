// Sends requests to the master that served this page, which forwards them to the leader.

/** The request timed out or its connection failed. The operation may still have succeeded. */
export class NoResponseError extends Error {}

/** Sends a request to `path`, relative to the page, and returns the parsed JSON response. */
export async function fetchJson(path, { seconds = 130, ...options } = {}) {
  // The page's own URL may contain the join token as a password, and `fetch` rejects such URLs.
  const url = new URL(path, location.origin + location.pathname);
  let response;
  let text;
  try {
    response = await fetch(url, { ...options, signal: AbortSignal.timeout(seconds * 1000) });
    text = await response.text();
  } catch (error) {
    throw new NoResponseError(error.message);
  }
  const isJson = response.headers.get("Content-Type") === "application/json";
  if (!response.ok || !isJson) throw new Error(isJson ? JSON.parse(text).message : text);
  return JSON.parse(text);
}

/** Calls the API method `name` and returns the response, even if it has `result: false`. */
export const callUnchecked = (name, request = {}, { headers, seconds } = {}) =>
  fetchJson(`api/${name}`, {
    method: "POST",
    headers: { "Content-Type": "application/json", ...headers },
    body: JSON.stringify(request),
    seconds,
  });

/** Runs a check and returns its response, even if items have failed. Throws if the check could not run. */
export async function callCheck(name, request) {
  const response = await callUnchecked(name, request);
  if (response.msg) throw new Error(response.msg);
  return response;
}

/** Calls the API method `name` and returns the response. Throws if the request was rejected or failed for any source. */
export async function call(name, request, options) {
  const response = await callUnchecked(name, request, options);
  const failed = (response.sources ?? []).filter((row) => row.result === false);
  if (response.result && !failed.length) return response;
  const reasons = [response.msg, ...failed.map((row) => `${row.source}: ${row.msg}`)].filter(Boolean);
  throw new Error(reasons.join("\n") || response.checkResult, { cause: response });
}

/** Returns a dmctl command line, with each argument quoted for a shell. */
export function dmctlCommand(...words) {
  const quote = (word) => (/^[\p{L}\p{N}_./:@%+=,-]+$/u.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  return ["dmctl", ...words.flat().map(String).map(quote)].join(" ");
}
