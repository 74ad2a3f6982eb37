// Sends requests to the master that served this page, which forwards them to the leader.

/** The request timed out or its connection failed. The operation may still have succeeded. */
export class NoResponseError extends Error {}

/** Calls the API method `name` and returns the response, even if it has `result: false`. */
export async function callUnchecked(name, request = {}, { headers = {}, seconds = 130 } = {}) {
  let response;
  let text;
  try {
    response = await fetch(`api/${name}`, {
      method: "POST",
      headers: { "Content-Type": "application/json", ...headers },
      body: JSON.stringify(request),
      signal: AbortSignal.timeout(seconds * 1000),
    });
    text = await response.text();
  } catch (error) {
    throw new NoResponseError(error.message);
  }
  const isJson = response.headers.get("Content-Type") === "application/json";
  if (!response.ok || !isJson) throw new Error(isJson ? JSON.parse(text).message : text);
  return JSON.parse(text);
}

/** Calls the API method `name` and returns the response. Throws if the request was rejected or failed for any source. */
export async function call(name, request, options) {
  const response = await callUnchecked(name, request, options);
  const failed = (response.sources ?? []).filter((row) => row.result === false);
  if (response.result && !failed.length) return response;
  const reasons = [response.msg, ...failed.map((row) => `${row.source}: ${row.msg}`)].filter(Boolean);
  throw new Error(reasons.join("\n") || response.checkResult);
}

/** Returns a dmctl command line, with each argument quoted for a shell. */
export function dmctlCommand(...words) {
  const quote = (word) => (/^[\p{L}\p{N}_./:@%+=,-]+$/u.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  return ["dmctl", ...words.flat().map(String).map(quote)].join(" ");
}
