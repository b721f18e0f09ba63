// Package bootstrap creates, backs up and restores a CA in a Kubernetes cluster, for the Helm chart.
//
// Prepare runs before each install and upgrade, or beside the servers if the chart is applied without Helm. It verifies
// the existing CA, restores one from a backup or, in a cluster with no trace of one, creates the sealing key and an
// empty state with a marker. Init runs before each server starts, and creates the root only in a state that has the
// marker. Both can be interrupted and repeated, and neither undoes a change unless an admin asks for that. Backup runs
// on a schedule.
//
// # Traces of an earlier CA
//
// A trace is a state, the first server's volume, published roots or a backup. Prepare refuses traces without a state.
// It also refuses a state that the sealing key does not open, or that has another trust domain.
//
// # Where the Jobs run
//
// The Jobs that can read the sealing key run on a node that already has a server, whatever server.affinity says. The
// chart's server.nodeSelector applies to them too. The Job chancery-prepare also mounts the Secrets with plugged-in
// files, to check them. Helm's user must be able to list pods in the release's namespace, and to get nodes.
//
// When no node has a server, as at the first install or a restore, or with server.colocateJobs=false, a Job runs on any
// node on which a server may be scheduled. In the rendered chart, the Job runs only on a server's node if any server
// pod is assigned to a node.
//
// # Features in use
//
// A Job checks an upgrade, a rollback or an uninstall before anything changes, and preflight reports the same features
// as warnings. A pod's spec does not show whether it uses policies, secure naming, JWT-SVIDs or federation, so every
// pod with an identity counts as their user. Pending and terminating pods count. Finished pods do not, and neither does
// a workload that has no pod at the moment.
//
// The users of the issuer for cert-manager are the Certificates that name it. The right to list them belongs to the
// installed release, because the release that replaces it knows nothing of the feature.
//
// The Job cannot see who uses a remote cluster, the Service chancery-external, machines, OIDC discovery, the CSR signer
// or the bundle endpoint. It therefore always refuses to remove them.
//
// # Releases that cannot start
//
// The same Jobs check both configs, and name the key with which a server or an agent could not start. They do not see
// the files that a config names. They need no running server, so valid values can replace broken ones. If that removes
// a feature which the broken values turned on, it needs the value force.
//
// The Job chancery-prepare also refuses values that would leave the servers without their issuer's key. It does not see
// files in server.extraVolumes, and cannot tell two key stores of one kind apart.
//
// It also refuses a CA whose roots have all expired, unless a parent, plugged-in files or rotation.replace may bring a
// new one. A restore of such a CA only warns. Its uninstall is never refused, because no feature works.
//
// It refuses certManager.enabled and restarts.enabled on a CA with an earlier format, unless the values also raise that.
//
// For a rollback, Helm runs the Job of the target revision. That Job also fails if its release cannot read the state's
// format.
//
// # Helm's history
//
// After a refused upgrade, "helm get values" prints the refused values. A later rollback or uninstall overlooks the
// objects that those values would have removed, and with Helm 3 the rollback may fail.
//
// A refused rollback leaves the status pending-rollback. Helm then rejects upgrades, and a later rollback, even a
// forced one, or an uninstall overlooks objects in the same way. A refused uninstall leaves the status uninstalling, in
// which Helm may reject upgrades.
//
// An uninstall keeps the CRDs and the root namespace. A later install under another release name does not upgrade the
// CRDs that the first release left.
//
// The admission policy chancery-keep also outlives a rollback to a revision that lacks it. Helm 3 then cannot roll back
// to a revision that has it; upgrade instead.
//
// # Backups
//
// Each backup is a compressed export in a Secret, and the job also updates chancery-backup-latest. The job never
// replaces a backup with an older state. It fails if the current state belongs to another CA, or is not a later version
// of the latest backup. That happens after a rollback of etcd, and after the restore of an earlier backup.
//
// A Secret holds 1 MB, so the job splits a larger backup across several. If the backups to keep would need more than
// 128 Secrets, the job keeps fewer, but at least two.
//
// # Restores
//
// While the value restoreFrom is set, the chart never creates a CA. A restore that would undo changes in the stored
// state lists them and fails, until the annotation chancery.dev/existing-state chooses the backup or the state. With
// either choice, the result has the compromised keys, revocations and evictions that either of them has recorded.
//
// A restore also reads chancery-backup-latest, and keeps the revocations, evictions and compromised keys that it
// records. If that backup is larger than 1 MB, the restore cannot read it, and prints a warning. If it is also newer
// than the file to restore, the admin must restore it first.
//
// After a recovery from a theft, the chart removes the ticket from the Secret that recoverFrom names.
package bootstrap
