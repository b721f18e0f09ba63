// Package answers caches the shared parts of responses: certificate chains in the formats of both APIs, encoded once
// per issuer, and signed bundles, signed once per generation and key.
package csr
