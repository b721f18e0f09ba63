package chanceryv1

// ALPNFollowsBundle is offered in the TLS handshake, beside h2, by agents that keep their roots current from signed
// bundles. It is never negotiated. During a root rotation, the server presents its certificate under the new root to
// those agents as soon as that root signs, and to all other clients only once the old root is retired.
const ALPNFollowsBundle = "chancery-bundle"
