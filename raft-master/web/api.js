// Calls the master that served this page; it passes them on to the leader.

/** The master did not answer, or found no leader. What was asked for may have been done. */
export class Unanswered extends Error {}

/** The answer, also where it says `result: false`. */
export async function ask(name, request = {}, { headers = {}, seconds = 130 } = {}) {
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
    throw new Unanswered(error.message);
  }
  const isJson = response.headers.get("Content-Type") === "application/json";
  if (!response.ok || !isJson) throw new Error(isJson ? JSON.parse(text).message : text);
  return JSON.parse(text);
}

/** The answer; throws where the call, or its part at some source, was refused. */
export async function call(name, request, options) {
  const answer = await ask(name, request, options);
  const failed = (answer.sources ?? []).filter((row) => row.result === false);
  if (answer.result && !failed.length) return answer;
  const reasons = [answer.msg, ...failed.map((row) => `${row.source}: ${row.msg}`)].filter(Boolean);
  throw new Error(reasons.join("\n") || answer.checkResult);
}

/** A command of dmctl, with each word as a shell has to see it. */
export function dmctl(...words) {
  const quoted = (word) => (/^[\p{L}\p{N}_./:@%+=,-]+$/u.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  return ["dmctl", ...words.flat().map(String).map(quoted)].join(" ");
}
