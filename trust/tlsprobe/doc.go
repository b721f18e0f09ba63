// Package tlsprobe tests whether a listener on the own host accepts a client certificate.
//
// A completed handshake does not show that. TLS 1.3 sends its alert after the client has finished, Node.js closes the
// connection without one, and nginx answers the first request with status 400. A probe therefore also records what
// follows the handshake, and the caller compares two certificates.
//
// # Targets
//
// A probe has the form [tls|postgres|mysql://][HOST:]PORT. The default, tls, is for NATS and for every protocol that
// begins with the handshake. With postgres and mysql, the probe first asks the database to start TLS. HOST must be an
// IP address of the agent's own host. A node agent always dials the pod's address, and passes through the pod's
// sidecar.
//
// # What the agent checks
//
// The agent probes after each new SVID or set of roots. Besides the workload's own SVID, it presents a trial
// certificate from the new issuer, and a control. The control has the workload's names, but no trusted CA has signed
// it. A listener that accepts the control does not verify its clients, so its other answers prove nothing.
//
// A listener is tested while it passes all of these checks:
//
//   - It accepts the workload's current SVID. If it stops doing so, a rotation pauses.
//   - It presents the workload's ID, with a chain that verifies. Otherwise there is a finding, or a rotation pauses.
//   - It refuses the control. This is checked at first, after the roots change, and after an outage.
//   - In the phase distribute, it accepts the trial certificate, with and without the new root's cross-certificate.
//     Otherwise the rotation waits at the gate consumers.
//   - It accepts the current SVID without its cross-certificate. Otherwise a finding says that it "keeps its old
//     roots".
//   - It refuses the workload's previous SVID, once that SVID's root is removed. Otherwise there is a finding.
//
// Before a rotation starts, the probes have tested only the current chain. No consumer is tested for a migration: a
// probe presents the workload's own ID, so it cannot show that a listener admits the new IDs of its clients. A listener
// is reported as expiring if it presents a replaced SVID in the last fifth of that SVID's lifetime.
//
// If a listener that has worked goes down, a root rotation waits until it is back, and an issuer rotation waits for up
// to 10 minutes. Neither counts this as a failure.
//
// A probe proves nothing in these cases:
//
//   - The port is closed, or does not speak the probe's protocol.
//   - The listener asks for no client certificate, or accepts any and verifies it later, as OpenBao's `cert` login
//     does.
//   - The listener refuses the current SVID too, for example because it does not admit its own identity.
//
// The program then counts as unconfirmed, and the status gives the reason. After a minute, you also get a finding. A
// rotation waits for such a listener only if it refuses the trial certificate in a different way than it refuses the
// current SVID.
//
// # MySQL and MariaDB
//
// These databases block a client's address after `max_connect_errors` failed handshakes, by default 100. They never
// block the loopback address, so probes on a machine are safe.
//
// A node agent connects from its own pod's address, so its refused handshakes count. It therefore probes less and less
// often, and causes fewer than 80 refusals in a year. Keep `max_connect_errors` at 100 or more. To probe again at once,
// replace the pod.
//
// # Limits
//
//   - To test that a listener has dropped a removed root, the agent needs an unexpired SVID under that root. When that
//     SVID expires, the finding ends. A listener that accepted it until then stays untested, so correct the program and
//     restart the agent.
//   - A restarted agent has no previous SVID, and does not know which listeners have worked.
package tlsprobe
