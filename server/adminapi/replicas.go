package adminapi

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/ca/store/backends"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/task"
)

// ReplicasConfig configures Replicas.
type ReplicasConfig struct {
	Settings      *backends.Settings // of the state store
	Authority     *authority.Manager
	StatusRecords *statusrecord.Store
	Log           *audit.Log
	ActorOf       access.ActorFunc
	Metrics       prometheus.Registerer // nil: none
}

// Replicas reports on the servers that share the store, including this one. It keeps what the document lists apart from
// what each replica last reported, so that a silent replica does not look healthy.
type Replicas struct {
	config ReplicasConfig

	mu      sync.Mutex // guards the fields below
	led     time.Time  // when a replica last led, or nobody held the lease
	version uint64     // last seen document version
	changed time.Time  // when it was first seen
}

// OpenReplicas creates a Replicas and registers its metrics.
func OpenReplicas(c ReplicasConfig) *Replicas {
	d := &Replicas{config: c, led: time.Now()}
	if c.Metrics != nil {
		c.Metrics.MustRegister(metrics{d.Status, c.Authority.Document})
	}
	return d
}

// versionPollInterval is the precision of the document's change time, which is judged in minutes.
const versionPollInterval = 5 * time.Second

// Run tracks when the document changes and whether there is a leader, until ctx is canceled.
func (d *Replicas) Run(ctx context.Context) error {
	return task.Loop{Every: versionPollInterval}.Run(ctx, task.Do(func() {
		d.record(d.config.Authority.Document().Version)
		d.Problems() // for its side effect on d.led
	}))
}

// record notes the document's current version, and returns when this replica first saw it.
func (d *Replicas) record(version uint64) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.version != version {
		d.version = version
		d.changed = time.Now()
	}
	return d.changed
}

// Problems reports a lease holder that does not act as the leader. The finding is critical once that has lasted for its
// grace period. Until then, and while nobody holds the lease, its severity is unknown.
func (d *Replicas) Problems() []health.Finding {
	a := d.config.Authority
	holder := a.Election.LeaseHolder()
	// Another replica leads if it holds the lease, the document names it as the leader, and its status record is not
	// rejected.
	leads := a.IsLeader() || slices.ContainsFunc(d.list(), func(r *chanceryv1.Replica) bool {
		return r.GetName() == holder && r.GetDrives() && !r.GetOwn() && r.GetTrouble() == ""
	})
	d.mu.Lock()
	defer d.mu.Unlock()
	if leads || holder == "" {
		d.led = time.Now()
	}
	switch since := time.Since(d.led); {
	case leads:
		return nil
	case since < health.Grace("leader.missing"):
		text := "no replica is known to be the leader at the moment"
		if _, unreachable := a.Fresh(); holder == "" && unreachable == nil { // perhaps none is fit to lead
			text += `; if that lasts, look for "releasing the lease" in the servers' logs, which gives the reason`
		}
		return []health.Finding{health.Found("", health.Unknown, "", "%s", text)}
	default:
		return []health.Finding{health.Found("leader.missing", health.Critical, "replica "+holder,
			"holds the lease but does not lead; there has been no leader for %s", health.Span(since))}
	}
}

// ListReplicas audits the call and returns all replicas with their last status.
func (d *Replicas) ListReplicas(
	ctx context.Context, _ *chanceryv1.ListReplicasRequest,
) (*chanceryv1.ListReplicasResponse, error) {
	if err := access.Audited(ctx, d.config.ActorOf, d.config.Log, "replica list"); err != nil {
		return nil, err
	}
	return &chanceryv1.ListReplicasResponse{Replicas: d.list(), Version: d.config.Authority.Document().Version}, nil
}

// list returns the replicas of the current document with their last status.
func (d *Replicas) list() []*chanceryv1.Replica {
	return ListReplicas(d.config.Authority.Document(), d.config.Settings.Replica(), d.records(),
		d.config.StatusRecords.Rejections())
}

// records returns the status records of all replicas, including this one.
func (d *Replicas) records() []statusrecord.Record {
	records := d.config.StatusRecords
	return append(slices.Clip(records.Others()), records.Mine()) // Others returns a shared slice
}

// ForgetReplica has the authority forget a replica. The authority audits the call.
func (d *Replicas) ForgetReplica(
	ctx context.Context, q *chanceryv1.ForgetReplicaRequest,
) (*chanceryv1.ForgetReplicaResponse, error) {
	actor, err := d.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	if err := d.config.Authority.Forget(ctx, actor, q.GetName()); err != nil {
		return nil, grpcstatus.Error(codes.FailedPrecondition, err.Error())
	}
	return new(chanceryv1.ForgetReplicaResponse), nil
}

// Status reports the health of the store without blocking.
func (d *Replicas) Status() *health.Store {
	doc := d.config.Authority.Document()
	c := d.config
	confirmed, why := c.Authority.Fresh()
	out := &health.Store{
		Kind: c.Settings.Kind(), Location: c.Settings.String(), Replica: c.Settings.Replica(), Error: health.ErrorText(why),
		Changed: health.TimeOrNil(d.record(doc.Version)), Confirmed: health.TimeOrNil(confirmed),
		Replicas: collect.Map(d.list(), status.ReplicaOf),
	}
	if doc.Leader != nil {
		out.Leader = doc.Leader.Replica
	}
	if doc.Imported != nil {
		out.Imported = &doc.Imported.Time
		out.By = doc.Imported.Actor
	}
	return out
}

// ListReplicas returns the replicas in a document, sorted by name, with their last status. own names this replica.
func ListReplicas(
	doc *document.Document, own string, records []statusrecord.Record, rejections map[string]string,
) []*chanceryv1.Replica {
	var all []*chanceryv1.Replica
	for _, l := range doc.Logs {
		r := &chanceryv1.Replica{Name: l.Replica, LogId: l.ID, LogKey: l.Key, LogSize: -1}
		if l.DeclaredDead != nil {
			r.DeclaredDead = timestamppb.New(*l.DeclaredDead)
		} else {
			r.Own = l.Replica == own
			r.Drives = doc.Leader != nil && doc.Leader.Replica == l.Replica
			r.Trouble = rejections[l.Replica]
		}
		for i := range records { // match by log ID: names change, and a lost log's last record is stored elsewhere
			if n := &records[i]; n.LogID == l.ID && (r.Seen == nil || n.Seen.After(r.Seen.AsTime())) {
				addStatus(r, n)
			}
		}
		all = append(all, r)
	}
	slices.SortStableFunc(all, func(a, b *chanceryv1.Replica) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.LogId, b.LogId))
	})
	return all
}

// addStatus copies a replica's status record into r.
func addStatus(r *chanceryv1.Replica, n *statusrecord.Record) {
	r.Acknowledged = n.Acknowledged
	r.Format = uint32(n.Format)
	r.Seen = rpc.Timestamp(n.Seen)
	if n.Checkpoint == "" || r.LogKey == "" {
		return
	}
	if c, err := issuelog.ParseCheckpoint([]byte(n.Checkpoint), r.LogKey); err == nil {
		r.LogSize = c.Size
	}
}
