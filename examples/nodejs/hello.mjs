// Mutual TLS with the files of `chancery svid watch --write DIR`. See docs/identities/use-an-identity.md#java.
import { once } from "node:events";
import fs from "node:fs";
import https from "node:https";
import { text } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";

const usage = `hello.mjs serve DIR HOST PORT CLIENT_ID...   greets these clients, and answers 403 to others
hello.mjs call DIR HOST PORT SERVER_ID...    calls such a server every second, until a call fails
Before a migration, list each peer's ID in both trust domains.
Set IGNORE_CRLS=1 if a CA in a peer's chain has no CRL in crl.pem, as with SPIRE.`;

/**
 * Returns the path of the newest complete set of files.
 * @param {string} directory
 * @returns {string}
 */
function newest(directory) {
  return fs.realpathSync(`${directory}/..data`);
}

/**
 * @param {string} files
 * @returns {import("node:tls").SecureContextOptions}
 */
function load(files) {
  const crls = process.env.IGNORE_CRLS ? "" : fs.readFileSync(`${files}/crl.pem`, "ascii");
  return {
    cert: fs.readFileSync(`${files}/svid.pem`),
    key: fs.readFileSync(`${files}/svid_key.pem`),
    ca: fs.readFileSync(`${files}/bundle.pem`),
    // Node.js reads only the first CRL of each element.
    crl: crls.match(/-----BEGIN X509 CRL-----[^-]+-----END X509 CRL-----/g) ?? [],
  };
}

/**
 * Returns the SPIFFE ID of a verified peer, which is its certificate's only URI, or "".
 * @param {import("node:tls").PeerCertificate} certificate
 * @returns {string}
 */
function peerID(certificate) {
  // Node.js escapes any comma inside a name.
  const uris = (certificate.subjectaltname ?? "").split(", ").filter((name) => name.startsWith("URI:"));
  return uris.length === 1 ? uris[0].slice("URI:".length) : "";
}

/**
 * @param {string} directory
 * @param {string} host
 * @param {number} port
 * @param {string[]} allowed
 * @returns {void}
 */
function serve(directory, host, port, allowed) {
  let loaded = newest(directory);
  const server = https.createServer({ ...load(loaded), requestCert: true }, (request, response) => {
    const caller = peerID(/** @type {import("node:tls").TLSSocket} */ (request.socket).getPeerCertificate());
    if (caller && allowed.includes(caller)) {
      response.end(`Hello, ${caller}\n`);
    } else {
      response.writeHead(403).end();
    }
  });
  // This runs before each handshake. It replaces the roots too, not only the certificate.
  server.prependListener("connection", () => {
    try {
      const files = newest(directory);
      if (files !== loaded) {
        server.setSecureContext(load(files));
        loaded = files;
      }
    } catch (error) {
      console.error("keeping the previous files:", error);
    }
  });
  server.listen(port, host);
}

/**
 * @param {string} directory
 * @param {string} host
 * @param {number} port
 * @param {string[]} expected
 * @returns {Promise<string>}
 */
async function call(directory, host, port, expected) {
  const request = https.get({
    ...load(newest(directory)),
    host,
    port,
    agent: false,
    signal: AbortSignal.timeout(30_000),
    // This replaces the check of the host name. Node.js still verifies the chain.
    checkServerIdentity: (_, certificate) =>
      expected.includes(peerID(certificate)) ? undefined : new Error(`unexpected server ${peerID(certificate)}`),
  });
  const [response] = await once(request, "response");
  if (response.statusCode !== 200) {
    throw new Error(`the server answered ${response.statusCode}`);
  }
  return text(response);
}

const [mode, directory, host, port, ...ids] = process.argv.slice(2);
if (mode === "serve" && ids.length > 0) {
  serve(directory, host, Number(port), ids);
} else if (mode === "call" && ids.length > 0 && ids.every(Boolean)) {
  for (;;) {
    process.stdout.write(await call(directory, host, Number(port), ids));
    await setTimeout(1000);
  }
} else {
  console.error(usage);
  process.exitCode = 1;
}
