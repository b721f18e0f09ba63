package health

import "time"

// graces says how long a condition must last to be a finding, so that ordinary work raises none.
var graces = map[string]time.Duration{
	"key.slow":          5 * time.Second, // a pending signature; the server marks the key as failed after 30 s
	"key.unwatched":     5 * time.Minute, // keys are checked once a minute
	"issuance-log.late": time.Minute,     // checkpoints are made once a second
	"task.failing":      5 * time.Minute,
	"rotation.failing":  2 * time.Minute, // a failed step is retried every second

	"crl.stale":              5 * time.Second, // the first retry has failed by then
	"crl.unacknowledged":     5 * time.Minute, // connected agents get an update within a second
	"revocation.unconfirmed": 30 * time.Second,
	"bundle-key.waiting":     5 * time.Minute,
	"sibling.awaited":        time.Minute,

	// A replica polls the document every 10 s, and writes its status record at least once a minute.
	"store.down":          30 * time.Second,
	"leader.missing":      30 * time.Second, // a lease has expired by then
	"replica.unreachable": 75 * time.Second,
	"replica.behind":      2 * time.Minute,
	"replica.gone":        3 * time.Minute,

	// A rollout takes this long.
	"config.differs":       10 * time.Minute,
	"config.unapplied":     10 * time.Minute,
	"replica.unregistered": 10 * time.Minute,
	"proxy.not-injected":   10 * time.Minute, // only for the pods that are older than their Namespace's label

	// An agent may be starting, moving to another replica, or fetching new roots.
	"node.no-agent":      30 * time.Second,
	"agent.disconnected": 30 * time.Second,
	"agent.rejects-ca":   30 * time.Second,

	"pod.waiting": time.Minute,

	// A request may wait for a new issuer's CRL, and cert-manager may be restarting or have a queue.
	"secret.refused": 5 * time.Minute, // only for a request that is pending
	"secret.overdue": 10 * time.Minute,

	// These follow a rotation's wait for readers.
	"program.failing":     time.Minute,
	"program.stale-roots": time.Minute,

	// An API server or another CA may be restarting.
	"mesh.failing":          time.Minute,
	"mesh.peer-unreachable": time.Minute,
	"naming.failing":        time.Minute,
	"policy.failing":        time.Minute,
	"policy.unwritten":      time.Minute,
	"secret.unwatched":      time.Minute,
	"linkerd.unread":        time.Minute,
	"parent.unfollowed":     time.Minute,
}

// Grace returns how long the condition of a finding must last.
func Grace(id string) time.Duration { return graces[id] }

// Lasted returns findings whose conditions have lasted for d. A warning is unknown until its grace has passed. A
// critical finding is never held back.
func Lasted(d time.Duration, all ...Finding) []Finding {
	for i := range all {
		if f := &all[i]; f.Severity == Warning && d < Grace(f.ID) {
			f.Severity = Unknown
			f.Problem += " (not a finding yet)"
		}
	}
	return all
}
