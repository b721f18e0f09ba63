// An HTTPS client. For a plain request of /PORT it calls that local port on a new connection, and returns the result.
// Arguments: its own port, and "reload" or "keep" for whether it reads the roots in tls/ again for each call.
'use strict';
const fs = require('node:fs');
const http = require('node:http');
const https = require('node:https');

const [port, roots] = process.argv.slice(2);
const first = fs.readFileSync('tls/bundle.pem');
http.createServer((request, result) => {
  const pair = fs.readFileSync('tls/svid_combined.pem');
  const options = {
    host: '127.0.0.1', port: Number(request.url.slice(1)), servername: 'program.example.org', agent: false,
    key: pair, cert: pair, ca: roots === 'reload' ? fs.readFileSync('tls/bundle.pem') : first,
  };
  https.get(options, (response) => response.pipe(result.writeHead(response.statusCode)))
    .on('error', (error) => result.writeHead(502).end(error.message));
}).listen(Number(port), '127.0.0.1');
