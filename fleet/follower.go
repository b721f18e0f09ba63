package fleet

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// This file is the downstream server's side of the stream. While the replica is the leader, connect keeps a stream to
// the parent open and puts each verified state in incoming. The loop in lead stores that state (see apply.go) and puts
// a report in outgoing, which sendReports sends.

const (
	// heartbeat is how often an unchanged report is sent. detailsEvery is how often a report is sent in which only
	// details have changed, which no gate depends on.
	heartbeat, detailsEvery = 30 * time.Second, 10 * time.Second
	// settleTime is for how long after a change of the roots or the issuer the findings are collected on each tick.
	settleTime = 3 * time.Second
	// answerTime is how long a replica of the parent has for its first response.
	answerTime = 15 * time.Second
	// maxReconnect is the longest pause between attempts to connect.
	maxReconnect = 5 * time.Second
)

// FollowerConfig configures a Follower.
type FollowerConfig struct {
	Env
	Pin     string // of the parent's bundle key; empty if this server does not follow
	Stolen  string // an earlier pin that the config declares stolen; may be empty
	Sealer  *keys.Sealer
	Parent  *client.Parent // nil without a pin
	Server  string         // the parent's address
	Cluster string         // this cluster's name at the parent
	LeafTTL time.Duration
	Version string
	// DeclaresSiblings reports whether the config lists the other CAs under its root, or says that there are none.
	DeclaresSiblings func() bool
	Federation       *federation.Controller
	// Findings returns this replica's findings, the most severe first.
	Findings func() []document.ReportedFinding
}

// Follower is the downstream server's side. It works only while its replica is the leader.
type Follower struct {
	config FollowerConfig
	wake   chan struct{} // a state has arrived
	send   chan struct{} // outgoing has changed

	mu       sync.Mutex // guards the fields below
	incoming *state     // a state that has arrived and is not stored yet; nil if there is none
	latest   *state     // the last state that arrived since this replica became the leader
	outgoing *outgoing  // the newest report; nil before the first
	lost     error      // why there is no stream
	lostAt   time.Time  // when the stream was lost
	contact  time.Time  // when latest arrived; zero if it is nil
	failure  error      // why the parent's state cannot be followed
}

// outgoing is a report with the CRLs that belong to it.
type outgoing struct {
	report    document.Report
	crls      siblings.Lists
	inventory *document.Inventory
	made      time.Time // when the report was made
	findings  time.Time // when the report's findings were collected
	settled   time.Time // until when the findings are likely to change; see settleTime
}

// NewFollower returns a follower.
func NewFollower(c FollowerConfig) *Follower {
	return &Follower{config: c, wake: make(chan struct{}, 1), send: make(chan struct{}, 1)}
}

// stored returns the parent's state in this CA's document, or nil if there is none.
func (f *Follower) stored() *document.Parent {
	return f.config.Authority.Document().Of(f.config.Domain).Parent
}

// Run follows the parent until ctx is canceled. Without a pin, it removes the state of a parent that was followed.
func (f *Follower) Run(ctx context.Context) error {
	a := f.config.Authority
	loop := task.Loop{Changed: task.Signals{a.NextDocument}}
	return loop.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		switch {
		case f.config.Pin == "" && f.stored() == nil:
			return task.Never, nil
		case !a.IsLeader(): // check again after a tick
		case f.config.Pin == "":
			f.unfollow(ctx)
		default:
			f.lead(ctx)
		}
		return tick, nil // a lease can come back without a new document
	})
}

// lead keeps a stream, stores what arrives and reports, until this replica stops leading.
func (f *Follower) lead(ctx context.Context) {
	a := f.config.Authority
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer func() {
		cancel()
		wg.Wait()
		f.inherit(nil)
		f.mu.Lock()
		defer f.mu.Unlock()
		f.incoming = nil
		f.outgoing = nil
		f.lost = nil
		f.failure = nil
		f.contact = time.Time{}
		f.latest = nil
	}()
	wg.Go(func() { f.connect(ctx) })
	var w writer
	loop := task.Loop{Every: tick, Wake: f.wake, Changed: task.Signals{a.NextDocument, f.config.StatusRecords.Changed}}
	loop.Run(ctx, task.Do(func() {
		if !a.IsLeader() {
			cancel()
			return
		}
		f.apply(ctx, &w, time.Now())
		f.report(ctx, time.Now())
	}))
}

// connect keeps a stream open until ctx is canceled.
func (f *Follower) connect(ctx context.Context) {
	retry := backoff.Backoff{Initial: tick / 4, Max: maxReconnect, Jitter: 0.2}
	task.Loop{}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		began := time.Now()
		err := f.config.Parent.Call(ctx, f.stream)
		if ctx.Err() != nil {
			return 0, nil
		}
		if r, is := errors.AsType[*client.Refused](err); is && r.Reason == csr.ReasonKeyReplaced {
			err = cmp.Or(f.replaceCredential(ctx), err)
		}
		f.setLost(err)
		if time.Since(began) > answerTime+maxReconnect { // the stream has worked for a while
			retry.Reset()
		}
		return retry.Next(), nil
	})
}

// replaceCredential makes a new key with which this cluster uses its new join token. A copy of the cluster may make one
// too, but the parent accepts a key only together with that token.
func (f *Follower) replaceCredential(ctx context.Context) error {
	const event = "the parent has replaced this cluster's credential; joining with a new key"
	c := f.config
	err := c.Log.Append(audit.Record{Event: audit.Admin, Actor: document.ActorParent, Detail: event})
	if err == nil {
		err = c.Authority.ChangeAsLeader(ctx, func(next *document.Document) error { return next.ReplaceCredential(c.Domain, c.Sealer) })
	}
	if err != nil {
		return fmt.Errorf("storing a new credential for the parent: %w", err)
	}
	c.Logger.Info(event)
	return nil
}

// setLost records why the stream has closed, or with nil that it works. It logs only the changes between the two.
func (f *Follower) setLost(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case err != nil && f.lost == nil:
		f.lostAt = time.Now()
		f.config.Logger.Warn("the stream to the parent has closed; reconnecting", "reason", err.Error())
	case err == nil && f.lost != nil:
		f.config.Logger.Info("connected to the parent")
	}
	f.lost = err
}

// stream opens one stream and receives states until it fails. It reports whether the parent has sent a valid state. It
// starts to send reports after the first one.
func (f *Follower) stream(ctx context.Context, conn *grpc.ClientConn) (answered bool, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	silence := time.AfterFunc(answerTime, cancel)
	defer silence.Stop()
	stream, err := adminv1.NewParentClient(conn).Follow(withHeaders(ctx),
		grpc.MaxCallRecvMsgSize(trust.MaxParentState+endorsement.MaxHistoryBytes+4<<10))
	if err != nil {
		return false, err
	}
	var previous []byte
	for {
		resp, err := stream.Recv()
		if err == nil {
			err = syncwire.Numbered(resp.GetProtocol()).Check("parent")
		}
		if err == nil {
			resp.State, err = applyDelta(previous, resp.GetState())
		}
		if err != nil {
			return answered, err
		}
		previous = resp.GetState()
		silence.Stop()
		st, err := open(resp, f.config.Parent.PinnedTrust().FollowKeys(resp.GetKeyHistory()))
		if err == nil {
			err = f.checkNewer(st, f.stored())
		}
		if err != nil {
			return answered, err
		}
		f.setLost(nil)
		f.inherit(st)
		f.mu.Lock()
		f.incoming = st
		f.contact = time.Now()
		f.latest = st
		f.mu.Unlock()
		notify.Wake(f.wake)
		if !answered {
			answered = true
			wg.Go(func() { f.sendReports(ctx, stream) })
		}
	}
}

// checkNewer returns an error if st is older than the stored state have, which may be nil, or is signed by a key that
// has been replaced.
func (f *Follower) checkNewer(st *state, have *document.Parent) error {
	switch pin := f.config.Pin; {
	case have == nil:
	case slices.Contains(have.Replaced, pin):
		return fmt.Errorf("bundle key %s was replaced by %s after its theft; correct parent.chancery.bundleKey", pin, have.Pin)
	case have.Pin != pin: // the config has a new pin, so the versions are not comparable
	case st.keys.Epoch < have.Keys.Epoch:
		return fmt.Errorf("the parent's recovery key has overruled bundle key %s", st.keys.Pin)
	case st.keys.Epoch == have.Keys.Epoch && st.Version < have.Version:
		return trust.NewOlder(fmt.Sprintf("the parent sent version %d of its document, but version %d was already "+
			"seen; if its store was rolled back, restore it as docs/operate/recovery.md "+
			"describes", st.Version, have.Version))
	}
	return nil
}

// sendReports sends each new report, until ctx is canceled or a send fails. It sends the CRLs and the inventory only
// when they have changed. It drops the error of a send, because Recv returns the stream's error.
func (f *Follower) sendReports(ctx context.Context, stream adminv1.Parent_FollowClient) {
	var sent *outgoing
	for {
		f.mu.Lock()
		next := f.outgoing
		f.mu.Unlock()
		if next != nil && next != sent {
			q := new(adminv1.FollowRequest)
			q.Report, _ = json.Marshal(next.report) // Bounded has removed what could fail
			if sent == nil || !sent.crls.Equal(&next.crls) {
				q.Crls = next.crls.CRLs
				q.Issuers = next.crls.Issuers
			}
			if sent == nil || sent.inventory != next.inventory {
				q.Inventory, _ = json.Marshal(next.inventory) // it has only strings and bytes
			}
			if stream.Send(q) != nil {
				return
			}
			sent = next
		}
		if !clock.Await(ctx, f.send) {
			return
		}
	}
}

// report builds this cluster's report, and hands it to sendReports unless it only repeats the last one.
func (f *Follower) report(ctx context.Context, now time.Time) {
	c := f.config
	f.mu.Lock()
	last := f.outgoing
	failure := f.failure
	f.mu.Unlock()
	if last == nil {
		last = new(outgoing)
	}
	next := &outgoing{report: c.Rotation.ReportForParent(), made: now, findings: last.findings, settled: last.settled}
	next.inventory = f.inventory(last.inventory, now)
	r := &next.report
	// Applied is the revision of the parent's state that all replicas of this cluster have applied.
	if p := f.stored(); p == nil || p.Pin != c.Pin {
		r.Applied = 0
	} else if r.Applied == 0 { // some replica has yet to apply the newest revision
		r.Applied = last.report.Applied
	} else if r.Applied != last.report.Applied {
		c.Distribution.Settle(ctx)
	}
	next.crls = c.Distribution.Shared().Own() // read after the report, so that they are at least as new
	r.LoadingCRLs = c.Distribution.LoadingCRLs()
	r.Version = c.Version
	r.Unenforced = c.Distribution.Unenforced()
	r.JWTKeys = jwtkeys.Reported(c.Authority.Document().Of(c.Domain))
	if failure != nil {
		r.Failure = failure.Error()
	}
	// Collect the findings again at each heartbeat, and more often just after the roots or the issuer have changed.
	every := heartbeat
	old := &last.report
	sameCA := r.Signing == old.Signing && r.IssuerExpiry.Equal(old.IssuerExpiry) && slices.Equal(r.Roots, old.Roots)
	if !sameCA { // the earlier findings may contradict this report
		every = 0
		next.settled = now.Add(settleTime)
	} else if last.findings.Before(last.settled) {
		every = tick
	}
	r.Findings = last.report.Findings
	r.AllFindings = last.report.AllFindings
	if now.Sub(last.findings) >= every {
		r.Findings = c.Findings()
		r.AllFindings = 0
		next.findings = now
	}
	*r = r.Bounded()
	if next.repeats(last) {
		return
	}
	f.mu.Lock()
	f.outgoing = next
	f.mu.Unlock()
	notify.Wake(f.send)
}

// repeats reports whether the parent need not get a report after the last one. A change of mere details waits for
// detailsEvery.
func (o *outgoing) repeats(last *outgoing) bool {
	sameEssence := o.findings == last.findings && o.crls.Equal(&last.crls) &&
		sameJSON(essence(o.report), essence(last.report)) && o.inventory == last.inventory
	detailsDue := o.made.Sub(last.made) >= detailsEvery
	return sameEssence && (!detailsDue || sameJSON(&o.report, &last.report))
}

// essence returns the part of a report that the parent's gates depend on. Of Progress.Waiting, it keeps only whether it
// is empty.
func essence(r document.Report) document.Report {
	out := document.Report{Roots: r.Roots, Signing: r.Signing, Applied: r.Applied, LoadingCRLs: r.LoadingCRLs}
	out.JWTKeys = r.JWTKeys
	if p := r.Progress; p != nil {
		out.Progress = &document.Progress{
			ToRoot: p.ToRoot, Phase: p.Phase, Responding: p.Responding, Waiting: make([]string, min(len(p.Waiting), 1)),
		}
	}
	return out
}
