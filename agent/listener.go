package agent

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/tlsprobe"
)

// This file probes the TLS listeners that workloads declare, to find out whether a CA rotation would break them. The
// connections of one round are in listener_checks.go. The terms:
//
//   - The successor is the issuer that a rotation has prepared, and that does not sign SVIDs yet.
//   - The trial certificate is one from the successor. A listener that accepts it will accept its peers' new SVIDs.
//   - The control is an untrusted certificate. Unless a listener refuses it, its acceptance of others proves nothing.
//   - A listener is proven if the probes show that it uses the current roots.

const (
	// unprovenTries is how often a probe with the current SVID must fail before a listener counts as unproven. The
	// first probe may arrive while the program reloads.
	unprovenTries = 3
	// failingAfter is how long a listener must refuse a certificate before that is a failure. Until then, its program
	// may still be loading the roots.
	failingAfter = 10 * time.Second
	// startTime is how long a program may take to start, before a probe that shows nothing is a failure.
	startTime = time.Minute
	// restartTime is how long a listener that is down delays an issuer rotation.
	restartTime = 10 * time.Minute
	// activationInterval is how often the agent asks whether a successor that a listener refuses has begun to sign.
	activationInterval = 30 * time.Second
	// expiringDivisor makes a replaced SVID count as expiring in the last fifth of its lifetime.
	expiringDivisor = 5
)

// Probes repeat quickly while a rotation may be waiting for them, and otherwise slowly.
var (
	awaitedProbes = backoff.Backoff{Initial: 500 * time.Millisecond, Max: 5 * time.Second, Jitter: 0.1}
	otherProbes   = backoff.Backoff{Initial: 500 * time.Millisecond, Max: time.Minute, Jitter: 0.1}
)

// acceptedControls paces the controls of a listener that accepts them. They are repeated because the listener may only
// have been slow to refuse.
var acceptedControls = backoff.Backoff{Initial: 5 * time.Second, Max: 10 * time.Minute}

// trialIssuer is a *requester.
type trialIssuer interface {
	issueTrial(context.Context, crypto.Signer) ([]*x509.Certificate, uint64, error)
}

// listener probes one address of a workload: with a trial certificate before a rotation's successor signs, and with
// each new SVID to see what the program serves.
type listener struct {
	listenerKey
	trials trialIssuer
	stop   context.CancelFunc

	hasFiles atomic.Bool // its workload's SVID is written to files, so the program may check crl.pem

	// Only the goroutine of run uses these.
	trial    trial
	failures int // consecutive rounds in which the current SVID was not accepted
	control  control
	lockout  tlsprobe.Lockout
	last     *trust.Identity // the identity of the last round
	previous *trust.Identity // the last SVID under the previous root, until the listener refuses it

	mu   sync.Mutex
	seen seen // guarded by mu
}

// trial is a certificate under a rotation's successor. Its key never leaves this process.
type trial struct {
	generation uint64              // of the server's bundle when it answered
	chain      []*x509.Certificate // nil if no successor is waiting, or the server has refused
	key        crypto.Signer
	refusal    string    // why the server has refused the certificate
	renew      time.Time // when to ask again; zero to wait for the next generation
	asked      time.Time // when the certificate was requested
	signs      bool      // its issuer has been activated, but the workload has not moved yet
}

// seen is the result of a listener's probes.
type seen struct {
	tested   uint64            // the bundle generation up to which no rotation need wait for the listener
	probed   uint64            // the bundle generation of the last round
	worked   bool              // it has accepted an SVID
	verified bool              // it has served a chain that verifies
	served   *x509.Certificate // the listener's certificate, if that is an SVID of the workload

	unproven    refusal // why a probe shows nothing
	down        refusal // why it does not answer, after it has worked
	chain       refusal // what is wrong with the certificates that it serves
	current     refusal // it refuses the current SVID
	needsCross  refusal // it refuses the current SVID without its cross-certificate
	newChain    refusal // it refuses the trial certificate, or the server has refused to issue one
	moved       refusal // it refuses the trial certificate, whose issuer has begun to sign
	removedRoot refusal // it accepts the previous SVID, whose root was removed

	lacksNewRoot  bool      // it refuses the trial certificate for lack of the new root
	testableUntil time.Time // when the SVID of removedRoot expires
	restsUntil    time.Time // no connection is made before then, so that MySQL does not block the agent
}

// refusal is a failed check, and since when it fails. The zero value stands for success.
type refusal struct {
	how   string
	since time.Time
}

// set records how a check failed, or its success if how is "". A failure that continues keeps its start time.
func (r *refusal) set(how string) {
	if how == "" || r.how == "" {
		r.since = time.Now()
	}
	r.how = how
}

// lasts reports whether the check has been failing for at least d.
func (r refusal) lasts(d time.Duration) bool { return r.how != "" && time.Since(r.since) >= d }

func (l *listener) result() seen {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.seen
}

func (l *listener) update(change func(*seen)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(&l.seen)
}

// run probes after each change of the SVID or the roots, and repeats that until the result is good.
func (l *listener) run(ctx context.Context) {
	for tries, again := 0, false; ctx.Err() == nil; {
		id, changed := l.manager.Current()
		last := l.last
		isNew := id != nil &&
			(last == nil || id.Leaf() != last.Leaf() || id.Bundle.Generation() != last.Bundle.Generation())
		if isNew {
			tries = 0
		}
		var retry <-chan time.Time
		if isNew || again {
			skipped := time.Now().Before(l.lockout.Until())
			l.probe(ctx, id)
			s := l.result()
			broke := s.worked && s.current.how != ""
			starting := !s.worked && !s.unproven.lasts(startTime)
			// A rotation may be waiting for a listener that is untested, serves an old issuer, has broken or is
			// starting.
			awaited := s.tested < id.Bundle.Generation() || s.issuerBehind(id) || broke || starting
			servesOld := s.served != nil && !s.served.Equal(id.Leaf())
			again = awaited || skipped || s.fault() != "" || servesOld
			if pace := otherProbes; again {
				if awaited || l.trial.chain != nil {
					pace = awaitedProbes
				}
				retry = time.After(pace.Delay(tries))
				tries++
			}
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-retry:
		}
	}
}

// fault returns the first check that fails, or "".
func (s seen) fault() string {
	return cmp.Or(s.newChain.how, s.down.how, s.unproven.how, s.chain.how, s.moved.how, s.needsCross.how,
		s.removedRoot.how)
}

const onlyWithCross = "accepts the current SVID only with its cross-certificate"

// whyUnproven returns "" if the probes prove that the listener uses the current roots, and otherwise why they do not.
func (l *listener) whyUnproven(id *trust.Identity) string {
	s := l.result()
	name := "listener " + l.address.String()
	why := s.fault()
	switch {
	case s.needsCross.how != "":
		return syncwire.KeepsOldRoots + ": " + name + " " + onlyWithCross
	case s.lacksNewRoot:
		return syncwire.KeepsOldRoots + ": " + name + " " + cmp.Or(s.newChain.how, "has refused the new chain")
	case why != "" && why == s.removedRoot.how && time.Now().After(s.testableUntil):
		why = "it accepted an SVID under a removed root until that SVID expired; correct it, and restart the agent"
	case why != "": // the failed check is the reason
	case !s.worked || min(s.tested, s.probed) < id.Bundle.Generation():
		why = "it has not been probed yet"
	case migrating(id):
		why = "a probe does not show that it admits the new IDs of its clients"
	default:
		return ""
	}
	return name + " is not tested: " + why
}

// issuerBehind reports whether the listener's certificate has a different issuer than the current SVID.
func (s seen) issuerBehind(id *trust.Identity) bool {
	return s.served != nil && !bytes.Equal(s.served.AuthorityKeyId, id.Leaf().AuthorityKeyId)
}

// follow records the identity of a new round, and resets the state that a change of the SVID makes obsolete.
func (l *listener) follow(id *trust.Identity) {
	last := cmp.Or(l.last, id)
	l.last = id
	if id.Leaf() != last.Leaf() || id.Bundle.Generation() != last.Bundle.Generation() {
		l.failures = 0
	}
	if !bytes.Equal(rootID(id), rootID(last)) {
		l.previous = last
	}
	if !bytes.Equal(id.Leaf().AuthorityKeyId, last.Leaf().AuthorityKeyId) {
		l.trial = trial{}
	}
}

// probe runs one round and stores its results. Without a valid SVID it makes no connection, and lets rotations proceed.
func (l *listener) probe(ctx context.Context, id *trust.Identity) {
	l.follow(id)
	if !l.manager.works(id) {
		l.update(func(s *seen) {
			*s = seen{tested: id.Bundle.Generation(), down: refusal{"the agent has no valid SVID for it", time.Now()}}
		})
		return
	}
	answered := l.fetchTrial(ctx, id)
	// No successor is waiting to be tested, so the listener passes, unless the server has refused the trial
	// certificate.
	if answered && (l.trial.chain == nil || l.trial.signs) {
		l.update(func(s *seen) {
			s.newChain.set(l.trial.refusal)
			if s.newChain.how == "" {
				s.tested = l.trial.generation
			}
		})
	}
	r := round{listener: l, seen: l.result(), id: id}
	if !l.trial.signs {
		r.moved.set("")
	}
	// While the probes rest, no rotation waits for a listener that has never accepted an SVID.
	if !time.Now().Before(r.restsUntil) {
		r.run(ctx, answered)
	} else if answered && !r.worked && r.newChain.how == "" {
		r.tested = l.trial.generation
	}
	r.restsUntil = l.lockout.Until()
	l.update(func(s *seen) { *s = r.seen })
}

// fetchTrial updates l.trial for the identity's bundle generation, and reports whether a server has answered.
func (l *listener) fetchTrial(ctx context.Context, id *trust.Identity) bool {
	old := l.trial
	fresh := old.generation >= id.Bundle.Generation() && (old.renew.IsZero() || time.Now().Before(old.renew))
	// The successor may have begun to sign, which turns a refusal of the trial certificate into an outage.
	maySign := old.chain != nil && l.result().fault() != "" && time.Since(old.asked) >= activationInterval
	if fresh && !maySign {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, failingAfter)
	defer cancel()
	t := trial{asked: time.Now()}
	keyType, _ := ca.TypeOf(id.Key.Public())
	err := l.requestTrial(ctx, keyType, &t)
	if r, refused := errors.AsType[*client.Refused](err); refused && slices.Contains(rotate.KeyTypes(), r.KeyType()) {
		err = l.requestTrial(ctx, ca.KeyType(r.KeyType()), &t)
	}
	r, refused := errors.AsType[*client.Refused](err)
	switch {
	case refusedForChain(err):
		t.refusal = "gets no certificate under the new chain: " + r.Message
		t.renew = time.Now().Add(failingAfter)
	case refused && r.Code == codes.PermissionDenied: // it gets no SVID either
		t.generation = id.Bundle.Generation()
	case err != nil:
		l.manager.logger.Debug("cannot get a trial certificate; retrying", "reason", err.Error())
		return false
	case t.chain != nil: // a successor is waiting
		t.renew = time.Now().Add(time.Until(t.chain[0].NotAfter) / 2)
	// No successor is waiting any more. If the old trial certificate still verifies, its issuer now signs, and peers
	// may present such chains. If it does not, the rotation was aborted.
	case old.chain != nil:
		if _, _, err := trust.Verify(old.chain, trust.Only(id.Bundle), time.Now().Add(startTime)); err == nil {
			t.chain = old.chain
			t.key = old.key
			t.signs = true
			t.renew = time.Now().Add(activationInterval)
		}
	}
	l.trial = t
	return t.generation >= id.Bundle.Generation()
}

func (l *listener) requestTrial(ctx context.Context, keyType ca.KeyType, t *trial) (err error) {
	t.key, err = ca.GenerateKey(keyType)
	if err == nil {
		t.chain, t.generation, err = l.trials.issueTrial(ctx, t.key)
	}
	return err
}

// refusedForChain reports whether a server has refused the names or the key of a request. Such a refusal can depend on
// the issuer, so another issuer might have accepted the request.
func refusedForChain(err error) bool {
	r, refused := errors.AsType[*client.Refused](err)
	return refused && slices.Contains([]string{"NAME_NOT_ALLOWED", "CSR_INVALID", "KEY_TYPE"}, r.Reason)
}

// report returns what the server must know about the listener, or nil if it works. Untested and Stuck make a rotation
// wait. Failure marks a fault, and one with FailingFor can pause the rotation. If several checks fail, the first case
// of the switch decides.
func (l *listener) report(id *trust.Identity, generation uint64) *chanceryv1.ReportedProgram {
	s := l.result()
	p := &chanceryv1.ReportedProgram{Untested: s.tested < generation}
	if s.issuerBehind(id) {
		p.Stuck = true
		p.Issuer = s.served.AuthorityKeyId
		p.Why = "still serves a certificate of the old issuer"
	}
	// warnAfter reports a failed check, which becomes a Failure once it has lasted for grace.
	warnAfter := func(r refusal, grace time.Duration, why string) {
		p.Why = why
		if r.lasts(grace) {
			p.Failure = syncwire.FailedProbe
		}
	}
	// pauseRotation reports a failure that breaks traffic. It keeps the rotation waiting at first, until the failure
	// has lasted long enough for the server to pause the rotation.
	pauseRotation := func(r refusal, why string) {
		p.Why = why
		if !r.lasts(2 * failingAfter) {
			p.Stuck = true
			p.Issuer = nil
		}
		if r.lasts(failingAfter) {
			p.Failure = syncwire.FailedHandshake
			p.FailingFor = age(r.since)
		}
	}
	replaced := s.served != nil && !s.served.Equal(id.Leaf())
	rests := time.Until(s.restsUntil) > startTime
	switch {
	case s.down.how != "" && (p.Untested || p.Stuck):
		warnAfter(s.down, startTime, "does not answer: "+s.down.how)
	case s.down.how != "": // being down matters only while a rotation waits for the listener
	case s.current.how != "" && id.Bundle.FileCRLs().Check(id.Leaf()) != nil: // it rightly refuses a revoked SVID
	case replaced && !rests && time.Now().After(s.served.NotAfter) && s.newChain.how == "":
		p.Failure = syncwire.Expired
		p.Why = "serves a certificate that expired at " + text.Time(s.served.NotAfter)
	case s.worked && s.current.how != "":
		pauseRotation(s.current, "refuses the current SVID: "+s.current.how)
	case s.newChain.how != "":
		warnAfter(s.newChain, failingAfter, s.newChain.how)
	case s.moved.how != "":
		pauseRotation(s.moved, "refuses the new chain after the phase distribute: "+s.moved.how)
	case s.chain.how != "" && s.verified && id.Leaf().Equal(s.served):
		pauseRotation(s.chain, s.chain.how)
	case replaced && !rests && time.Until(s.served.NotAfter) < lifetimeOf(s.served)/expiringDivisor:
		p.Failure = syncwire.Expiring
		p.Why = "has not loaded its new certificate, and serves one that expires at " + text.Time(s.served.NotAfter)
	case s.chain.how != "":
		warnAfter(s.chain, failingAfter, s.chain.how)
	case s.needsCross.how != "":
		warnAfter(s.needsCross, failingAfter, syncwire.KeepsOldRoots+", and "+onlyWithCross)
	case s.removedRoot.how != "" && time.Now().Before(s.testableUntil):
		warnAfter(s.removedRoot, failingAfter, s.removedRoot.how)
	case s.unproven.how != "" && !p.Stuck:
		warnAfter(s.unproven, startTime, "cannot be tested: "+s.unproven.how)
	case p.Untested:
		p.Why = "has not been probed with the new chain yet"
	}
	if !p.Untested && !p.Stuck && p.Failure == "" {
		return nil
	}
	if rests {
		p.Why += "; the next probe is at " + text.Time(s.restsUntil) + ", so that MySQL does not block the agent"
	}
	return p
}

// lifetimeOf returns the lifetime of an SVID, without the time by which it was backdated.
func lifetimeOf(leaf *x509.Certificate) time.Duration {
	whole := leaf.NotAfter.Sub(leaf.NotBefore)
	return max(whole-ca.DefaultBackdate, whole/10) // the profile may backdate less
}
