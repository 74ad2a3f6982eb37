// Finds the settings of a new source or task that depend on its servers, as `dmctl migrate` does.
import { callCheck } from "../api.js";
import { hasRole } from "../store.js";

const TLS = { "ssl-mode": "REQUIRED" };

/** Creates the record of the settings for which the user has made no choice, and which no connection has decided yet. */
export const undecidedSettings = () => ({ tls: true, gtid: true });

/** Returns true if a connection will decide the setting `name`. Only an admin may test a server that is not stored. */
export const isUndecided = (undecided, name) => Boolean(undecided?.[name]) && hasRole("admin");

const testConnection = (from) =>
  callCheck("InspectSource", { file: JSON.stringify({ "source-id": "connection-test", "require-binlog": false, from }) });

/**
 * Connects to the server in the block `key` of `tree`. Returns the `inspection`, and the `changes` of `tree` that decide
 * the `undecided` settings. They stay undecided if the connection fails.
 */
export async function detectSettings(tree, key, undecided) {
  const triesTls = isUndecided(undecided, "tls") && !tree[key].security;
  let inspection = await testConnection(triesTls ? { ...tree[key], security: TLS } : tree[key]);
  const changes = triesTls && inspection.server ? [[[key, "security"], TLS]] : [];
  // If the server itself has refused the login, TLS is not the cause, and a second failure could lock the account.
  if (triesTls && !inspection.server && inspection.lines.every(({ serverError }) => !serverError))
    inspection = await testConnection(tree[key]);
  if (!inspection.server) return { inspection, changes };

  // MariaDB always logs GTIDs.
  if (key === "from" && isUndecided(undecided, "gtid") && tree["enable-gtid"] === undefined)
    changes.push([["enable-gtid"], inspection.server.gtid || inspection.server.mariadb]);
  Object.assign(undecided, { tls: false, gtid: false });
  return { inspection, changes };
}
