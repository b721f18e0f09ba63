// Package svidfiles keeps an X.509-SVID or a JWT-SVID in a directory, for a program that cannot use the
// Workload API, and makes that program reload them.
//
// The files are replaced as one set. A starting writer never changes files that this package did not create. Private
// keys are never readable by other users, except within a pod's own volume.
//
// # Contents of the files
//
// The writer works with every kind of agent. svid.pem has the leaf first. Java lists the key of keystore.p12 under the
// alias 1. The PKCS#12 stores need Java 12 or OpenSSL 1.1.1. Their password file must have one line of printable ASCII;
// white space around it is ignored, and it is read once, at startup. The writer's user must be a member of the files'
// group.
//
// bundle_map.json has neither an SVID nor JWT keys. It always includes the federated trust domains, without
// --federated. It is tested only with the file watcher of grpc-go 1.85, without an xDS server. That version rejects a
// map with an ML-DSA root.
//
// jwt_svid.token has no trailing newline, and has the mode of a private key. jwt_bundle.json is a JWK Set. The writer
// renews the token after about half of its lifetime, and at once if its signing key is tainted. It never prints the
// token. Rotations of the JWT keys do not wait for these files.
//
// # The identity of a directory
//
// Without --id, a writer keeps the identity that its directory has, also with --hint. It reads that from the current
// SVID, even an expired one, and compares only the path, so it follows a migration. If the agent no longer offers that
// identity, the writer changes nothing, and the server's status reports it.
//
// An empty directory, as under /run after a reboot, gets the writer's only registered identity. With several, the
// writer asks for --id. With none, it takes the pod's or the machine's own identity, but never gives the machine's key
// to a group. A volume gets the agent's first identity. So does every directory if the agent does not say which
// identities are registered.
//
// If the writer cannot read the SVID, as after a change of the keystore's password, it continues only if the agent
// offers a single identity. Files with another owner or group than the writer gives them may have been put there to
// obtain a key, so the writer continues with them only if an empty directory would get their identity.
//
// # CRLs
//
// crl.pem has the CRLs of this CA's issuers under every kind of root, even while proxies get none. It also has the CRL
// of each root whose key the server has, and those of declared siblings and of an adopted ca-crl.pem. It is empty if
// there are none. An issuer that lacks cRLSign, or whose key is gone, has no CRL.
//
// The writer warns if it lacks the CRL of a root in bundle.pem, or of a CA in its own SVID's chain. It cannot warn
// about an undeclared CA under the same root, because it does not know of it. A reload command can append a missing CRL
// to a copy of the file. gnutls-cli refuses the file, because it loads only the CRLs of CAs that it trusts directly.
//
// A starting agent may have an SVID before it has CRLs, and most programs do not start with an empty crl.pem. So a
// watch waits up to 3 seconds for the CRLs before it tells systemd that it is ready.
//
// # Updates
//
// The writer prepares a complete set, and switches ..data to it with one rename. A watch keeps the previous set for 5
// seconds, or until the next update. If the agent withdraws the identity, the files stay, and their SVID is valid until
// it expires or is revoked.
//
// Every 2 seconds, a watch compares ..data, and each file's inode, size and modification time, with what it wrote. It
// repairs a difference, and for that also replaces a foreign file that has taken the name of one of its own.
//
// It is safe to write to a directory that another user owns. The writer follows no symlink out of the directory, and
// sets modes only on files that it has open. As root on Linux, it also refuses a directory, pid file or password file
// whose path leads through another user's symlink.
//
// # Reloads
//
// The pid file is read for each reload. It must belong to the process's user, to root or to the writer's user. On
// Linux, a process that started over a minute after the pid file was written gets no signal, because the PID may have
// been reused. After SIGUSR2 the writer waits 2 seconds, because HAProxy ignores that signal while it reloads. An
// HAProxy that takes longer can miss an update, so reload it with a command that waits.
//
// A reload command's output goes to standard error. At the timeout, the writer kills the command with its process
// group. Until then, the server's status does not report the reload as late. A failure stays reported until a reload of
// the current files succeeds. A reload that begins to fail during a planned rotation pauses it.
//
// Only one reload runs at a time. An update waits up to 3 seconds for it, and is then written while it runs.
//
// A rotation need not wait for a stopped program, which reads the files when it starts. A missing or stale pid file
// means that the program is stopped only after the writer has seen it running. Before that, the path may be wrong, so
// the reload counts as failed.
//
// # Writers that have exited
//
// A rotation keeps waiting for a writer that has exited. A later writer replaces it if both have the same absolute
// path, user, pod and identities, and neither uses -o pem. If the directory was created again in between, both must
// also run in the same cgroup, such as one systemd unit.
//
// A watch says goodbye to the agent on SIGINT and SIGTERM. If it ends otherwise, the agent reports it as dead; see
// consumers.DeadWriter.
//
// # Stale readers
//
// A writer that has a reload uses access times to see whether another process has read bundle.pem, truststore.p12 or
// bundle_map.json since the roots changed. Unless a probe has tested the program, these reads decide how a rotation
// counts it after a successful reload:
//
//   - After a read of the new roots, the program is confirmed.
//   - After a read of the old roots but none of the new ones, it is unconfirmed.
//   - If no roots were ever read, it is confirmed, even if it uses its own copy of the roots.
//   - If the file system cannot report reads, it is unconfirmed. That is so under noatime, on network and FUSE file
//     systems, and outside Linux.
//
// The writer does not see reads through a read-only mount. If another process once read the roots, the finding can
// wrongly name such a program, or one that needs no roots. The finding never refuses or pauses a rotation.
//
// Even a read proves little, because the reader may be a backup tool, or only one part of the program. So the last line
// of a root rotation or migration counts the consumers that may lack the current roots: all except the tested ones, and
// the proxies that have acknowledged over SDS. `chancery rotate status -o json` has that count under consumers.rootUse.
//
// If neither a probe nor a reload confirms the use of some files, the gate readers waits for their programs by time;
// see package rotate/controller.
//
// # Volumes
//
// The CSI driver's writer writes only to the volume's own tmpfs. If that is unmounted on the node, running containers
// still get their updates until the driver restarts, and the server's status reports the pod.
//
// Its Reloader is csi.Program, if the pod asks for a signal. Containers mount a volume read-only, so access times say
// nothing about them, and a signaled container counts as confirmed.
//
// # Other servers
//
// The writer also works with another Workload API server, but that server does not learn whether the write and the
// reload succeeded. The files then get the roots of only one trust domain.
package svidfiles
