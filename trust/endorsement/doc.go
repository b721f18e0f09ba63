// Package endorsement binds a server's certificate to its CA's bundle key.
//
// A root does not identify a server: any CA under the same root can sign the server's SPIFFE ID. So a server also shows
// a signature of its certificate by the bundle key, which only this CA's replicas have. The client checks it during the
// TLS handshake, before it sends a credential. It needs only a CA pin for that, because the endorsement
// comes with the key history that leads from any earlier pin to the present key.
//
// A list of the CA's issuers could not replace the endorsement. It would be stale in an agent that missed a rotation,
// and would accept a stolen issuer.
//
// # Key history
//
// Servers send the history with each endorsement, bundle and state for clusters. A client applies its statements in
// order, from whichever connection they come, and ignores those that do not apply:
//
//	Introduce  if it accepts that bundle key and knows no recovery key, it learns the recovery key
//	Succeed    if it accepts the previous bundle key, it then accepts only the new one
//	Replace    if it knows the previous recovery key and the serial is higher than the last, it learns the new one
//	Overrule   if it knows the recovery key and the serial is higher than the last, it accepts only the new bundle key
//
// A serial is the time on the machine with the recovery key. Version numbers count only under one bundle key, so a
// thief gains nothing by raising them: after an overrule or a new pin, an agent discards its high-water marks.
//
// The history keeps 128 statements. A client follows it even if it has missed several rotations.
//
// # Pins
//
// A changed pin overrules every key that a client has learned, including the recovery key. There is one exception: an
// agent that knows that the recovery key has overruled a bundle key does not go back to that bundle key. A client that
// starts with only an earlier pin trusts the recovery key of that time until it has reached the CA.
//
// Servers write roots.pem.pin beside roots.pem, and into the ConfigMap chancery-roots. Each client finds its pin as
// follows:
//   - An agent reads the file beside serverRoots, or else its bundle file, where it stores what it has learned.
//   - `chancery join` uses the join token, --ca-pin, or the file beside --server-roots. With roots but no pin, it
//     prints a warning with the pin of the CA that answered.
//   - A downstream server reads the file beside parent.chancery.serverRoots. Without it, the server sends its token to
//     any CA under the root, and logs a warning.
//   - An admin command or the console, with tls://, uses $CHANCERY_ADMIN_CA_PIN, or else the bundle.pem.pin that
//     `admin-cert create` writes. Without a pin, it warns if the server's certificate and the admin's have different
//     issuers.
//
// # Limits
//
// A command that uses an admin-cert directory accepts an endorsed server even under a root that it does not know, so
// that it can catch up with a rotation. Replacing the root therefore does not protect that admin from a stolen bundle
// key, or from a stolen server key whose certificate has not expired.
//
// An admin in a federated trust domain is verified by that domain's roots alone.
package endorsement
