// Package server assembles the certificate authority: its configuration, state, gRPC endpoint, logs and admin socket.
//
// Packages ca and csr make all decisions about certificates. A server never creates a root on startup: a missing
// state is an error. Only root and the server's own user may call the admin socket.
//
// # Calls between replicas
//
// A command asks the replicas that its address omits through one that it reaches. That server passes read-only calls to
// the port of the other's `listen`, with your name, role and scopes. Issuance and changes never depend on this.
//
// If a replica does not answer within 3 s, as behind NAT, the command reports it as unknown. You can then name all
// replicas, as in `--admin tls://A,B,C`. `status` warns once such a replica has also missed a heartbeat.
//
// A new server gets its share of the agents within `connections.maxAge`.
//
// # Reloading and checking the config
//
// SIGHUP reloads the config as `chancery config reload` does, but gives no result. A removed admin's open streams end
// within 5 seconds. `profile.maxTTL` and `jwt.ttl` are among the keys that need a restart.
//
// If the server refuses the file, the reload fails and changes no setting. It still reopens the audit log. Commands and
// backups find the running server despite the mistake, unless it is in `state`, or in an `auditLog` that places
// `state.dir`. `doctor` examines the file itself, so it stops at the mistake. On Kubernetes, `helm upgrade` restarts
// the servers one at a time instead.
//
// A reload, `status`, `doctor`, `preflight` and the chart's Jobs use the same check as `chancery config check`. It
// depends on where it runs:
//
//   - Without the service's files, as in your CI, it checks keys, values and their combinations. It lists as skipped
//     files, addresses and the state.
//   - On the service's host, it checks also files, addresses, and whether the config fits the stored CA. It lists as
//     skipped a store that does not answer, ports in use, and missing files under `/run`.
//   - There, as another user than the service's, it checks the same, as far as that user can read. It lists as skipped
//     also the permissions.
//
// It does not call a parent CA, a key store or the API servers of `clusters`, and lists those as skipped too. It does
// not see the sandbox of a systemd unit. A server checks from inside its sandbox, so read `status` before you restart
// it.
//
// # Logs and signals
//
// These rules apply to `server`, `agent`, `csi`, `dev`, `ui`, `proxy certificates`, `proxy drain`, `proxy probes`,
// `svid watch --write`, and `spire follow` or `spire share` with `--watch`.
//
//   - A log reader that stalls or exits stops nothing. Up to 1 MiB waits for it, and further lines are dropped. A line
//     with `"event":"gap"` then gives their number, as does the metric `chancery_output_lines_dropped_total`.
//   - SIGHUP reloads a server, and ends no command. All but `server` stop when their terminal closes, except under
//     `nohup`.
//   - If a command has `--log-format json`, the error that ends it is JSON too.
package server
