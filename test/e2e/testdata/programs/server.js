// An HTTPS server that requires client certificates, and reloads the files in tls/ on SIGHUP.
// Arguments: the port, and "reload" or "keep" for what SIGHUP does with the roots.
'use strict';
const fs = require('node:fs');
const https = require('node:https');

const [port, roots] = process.argv.slice(2);
const first = fs.readFileSync('tls/bundle.pem');
const load = () => {
  const pair = fs.readFileSync('tls/svid_combined.pem');
  return { key: pair, cert: pair, ca: roots === 'reload' ? fs.readFileSync('tls/bundle.pem') : first };
};
const server = https.createServer({ ...load(), requestCert: true }, (_, response) => response.end('ok'));
process.on('SIGHUP', () => server.setSecureContext(load()));
server.listen(Number(port), '127.0.0.1', () => fs.writeFileSync('pid', String(process.pid)));
