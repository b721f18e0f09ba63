package statusrecord

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord/migrate"
	"github.com/chancery-project/chancery/internal/clock"
)

// A rotation's gates wait until every consumer has reached the goal of the phase: it trusts the new roots, or has
// replaced its certificates from the old issuers. Each replica reports its evidence for that in its status record. This
// file defines the evidence and its binary encoding.

// Evidence is what a replica knows of the consumers that it serves: agents and direct clients. It lists the consumers
// that have not reached the goal, not a count of those that have, because sets from two replicas can be merged and
// counts cannot.
//
// Evidence never becomes false: a consumer that is served later gets what the acknowledged version requires. So any
// leader can pass a gate on old evidence, and a crash loses nothing.
type Evidence struct {
	// Goal is the goal of document version Acknowledged. The sets are meaningless for any other goal.
	Goal document.Goal
	// Behind lists the consumers of this replica that have not reached the goal, sorted by Consumer.
	Behind []Behind
	// Settled lists, in order, consumers that other replicas report as behind and that have since reached the goal
	// here.
	Settled []uint64
	// MaxNotAfter is an upper bound, announced in advance, on the NotAfter of every certificate that this process signs.
	// Once the process is gone, it blocks any goal other than Goal until that time.
	MaxNotAfter time.Time
	// Lost is until when unknown consumers may be behind: those of a previous process of this replica, or those that
	// did not fit in the sets. It also applies while the replica is alive. It is zero if the sets are complete.
	Lost  time.Time
	Total uint64 // number of known consumers, for display
	// Sample describes at most MaxSample of the consumers in Behind, for display, sorted by Consumer.
	Sample []Laggard
	// Verifiers counts all consumers by their programs, sorted by Verifier. Unlike the sets, it does not depend on the
	// goal, and does not cover later consumers. It is empty if the replica does not report it.
	Verifiers []VerifierCount
	// SiblingCRLs identifies the issuers of other CAs whose CRLs the replica has sent to its agents, in at most MaxWhy
	// bytes of text. It does not depend on the goal.
	SiblingCRLs string
	// Failure is the most recently begun failure of a program on a connected agent: its start in Unix seconds, a space,
	// and its description. It is empty between rotations.
	Failure string
	// NextBundleKey says whether the replica is ready for the next bundle key, in at most MaxWhy bytes of text. It is
	// empty unless that key is being rotated.
	NextBundleKey string
	// Stale and Unverified are the replica's part of RootUse, in the form of Tally.Record. Stale is empty if no
	// consumer can be stale, and Unverified if the replica does not know. A change of only the count in Unverified
	// waits for the next heartbeat.
	Stale, Unverified string
	// Files describes the files that consumers write for programs; see HasFiles.
	Files string
	// Clients is NoClients if all the replica's workloads get their certificates through agents, as far as it knows.
	// Otherwise it is empty.
	Clients string

	unread    string  // like Stale, for RootUse.Unread
	stopped   string  // not empty in the last record of a process; the Store sets it in what it writes
	addresses string  // see Store.SetAddresses
	config    string  // see Store.SetConfig
	facts     string  // see Store.SetFacts
	unknown   []field // that this binary does not know
}

// NoClients is a value of Evidence.Clients. It is stored, so it must not be reworded.
const NoClients = "none"

// Behind is a consumer that has not reached the goal.
type Behind struct {
	Consumer uint64    // prefix of a hash of its name
	Until    time.Time // when its last certificate expires, in whole seconds; it is ignored after that
	// Here is set if the consumer is connected to this replica and reported its own state. While this replica is alive,
	// that overrides Settled entries of others.
	Here bool
}

// Laggard names a consumer and explains why it is behind.
type Laggard struct {
	Consumer uint64
	Name     string      // at most MaxName bytes
	Why      string      // at most MaxWhy bytes
	Reason   wait.Reason // 0 if it is in Why; see Cause
}

// NeedsAction starts the Why of a consumer that will not catch up by itself, so that its Until keeps moving. It is
// stored, so it must not be reworded.
const NeedsAction = "needs action: "

// Cause returns the consumer's Reason, or derives one from Why if Reason is 0.
func (l Laggard) Cause() wait.Reason {
	switch {
	case l.Reason != 0:
		return l.Reason
	case strings.Contains(l.Why, NeedsAction):
		return wait.NeedsAction
	}
	return wait.Follows
}

// Limits on evidence.
const (
	MaxBehind = 20_000
	MaxSample = 20
	MaxName   = 200
	MaxWhy    = 300
	// MaxLeave bounds the issuers of a goal.
	MaxLeave = 64
)

// Stragglers returns until when consumers outside the sets may be behind, or zero, once the process that wrote the
// evidence is gone. For a live replica only Lost applies, and only to its own Goal.
func (e *Evidence) Stragglers(goal document.Goal) time.Time {
	if e.Goal.Equal(goal) || e.Lost.After(e.MaxNotAfter) {
		return e.Lost
	}
	return e.MaxNotAfter
}

// equal reports whether e and o are equal.
func (e *Evidence) equal(o *Evidence) bool {
	return e.MaxNotAfter.Equal(o.MaxNotAfter) && e.Total == o.Total && e.sameLaggards(o)
}

// sameLaggards compares whom gates wait for, and why. Changes of MaxNotAfter are written separately.
func (e *Evidence) sameLaggards(o *Evidence) bool {
	return e.Goal.Equal(o.Goal) && e.Lost.Equal(o.Lost) && slices.Equal(e.Settled, o.Settled) &&
		slices.Equal(e.Sample, o.Sample) && e.SameVerifiers(o) && e.SiblingCRLs == o.SiblingCRLs &&
		e.Failure == o.Failure && e.NextBundleKey == o.NextBundleKey && e.Files == o.Files && e.Clients == o.Clients &&
		e.Stale == o.Stale && e.unread == o.unread && (e.Unverified == "") == (o.Unverified == "") &&
		slices.EqualFunc(e.Behind, o.Behind,
			func(a, b Behind) bool { return a.Consumer == b.Consumer && a.Here == b.Here && a.Until.Equal(b.Until) })
}

// EvidenceLimit returns how many consumers fit into Behind and into Settled, beside this replica's revoked
// certificates.
func (b *Store) EvidenceLimit() (behind, settled int) {
	// Each set gets half of the room that is left. An entry takes up to 14 bytes in Behind, and 8 in Settled.
	half := max(0, b.Limit()-b.Mine().sharedBytes-MaxSample*(12+MaxName+MaxWhy)) / 2
	return min(MaxBehind, half/14), min(MaxBehind, half/8)
}

// trim shrinks the evidence to fit into room bytes. It drops what is only displayed first, and Behind last. That is
// safe, because Lost covers the omitted consumers.
func (e Evidence) trim(room int) Evidence {
	// over returns an upper bound on the excess in bytes. An entry takes up to 14 bytes in Behind, and 8 in Settled.
	over := func() int {
		fields, _ := e.appendFields(nil) // encoding reports an error
		texts := len(e.Sample)*(14+MaxName+MaxWhy) + len(fields)
		return texts + len(e.Settled)*8 + len(e.Behind)*14 + 40 + len(e.Goal.Leave)*(1+maxIssuer) - room
	}
	if over() > 0 {
		e.Sample = nil
	}
	if over() > 0 {
		e.Stale = ""
		e.unread = ""
		e.facts = ""
		e.Unverified = ""
	}
	if over() > 0 {
		// the gates then wait for this replica
		e.Verifiers = nil
		e.SiblingCRLs = ""
		e.NextBundleKey = ""
	}
	if n := over(); n > 0 {
		e.Settled = e.Settled[:max(0, len(e.Settled)-(n+7)/8)]
	}
	if n := over(); n > 0 {
		e = e.cut(max(0, len(e.Behind)-(n+13)/14))
	}
	return e
}

// cut keeps the first n consumers of Behind, and extends Lost to cover the others.
func (e Evidence) cut(n int) Evidence {
	for _, b := range e.Behind[n:] {
		e.Lost = clock.Later(e.Lost, b.Until)
	}
	e.Behind = e.Behind[:n]
	return e
}

// append encodes the evidence: the goal, times in seconds, Total, Behind, Settled and Sample. Behind is a count, the
// earliest expiry, and for each consumer 8 bytes and a number that holds its expiry offset and Here. Each entry of
// Sample ends in its reason, and the named fields follow.
func (e *Evidence) append(b []byte) ([]byte, error) {
	if len(e.Verifiers) > MaxVerifiers {
		return nil, fmt.Errorf("status record lists %d programs; the limit is %d", len(e.Verifiers), MaxVerifiers)
	}
	if err := e.check(); err != nil {
		return nil, err
	}
	b = binary.AppendUvarint(b, e.Goal.Generation)
	b = binary.AppendUvarint(b, uint64(len(e.Goal.Leave)))
	for _, id := range e.Goal.Leave {
		raw, _ := unhex(id)
		b = append(append(b, byte(len(raw))), raw...)
	}
	for _, x := range []uint64{seconds(e.MaxNotAfter), seconds(e.Lost), e.Total, uint64(len(e.Behind))} {
		b = binary.AppendUvarint(b, x)
	}
	if len(e.Behind) > 0 {
		first := e.first()
		b = binary.AppendUvarint(b, uint64(first))
		for _, x := range e.Behind {
			more := uint64(x.Until.Unix()-first) << 1
			if x.Here {
				more |= 1
			}
			b = binary.AppendUvarint(binary.BigEndian.AppendUint64(b, x.Consumer), more)
		}
	}
	b = binary.AppendUvarint(b, uint64(len(e.Settled)))
	for _, x := range e.Settled {
		b = binary.BigEndian.AppendUint64(b, x)
	}
	b = binary.AppendUvarint(b, uint64(len(e.Sample)))
	for _, x := range e.Sample {
		b = appendText(binary.BigEndian.AppendUint64(b, x.Consumer), x.Name, x.Why)
		b = append(b, byte(x.Reason))
	}
	return e.appendFields(b)
}

// check returns an error for evidence that a reader would reject.
func (e *Evidence) check() error {
	if len(e.Behind) > MaxBehind || len(e.Settled) > MaxBehind || len(e.Sample) > MaxSample ||
		len(e.Goal.Leave) > MaxLeave {
		return fmt.Errorf(
			"status record is too large: %d consumers behind and %d settled (limit %d), %d described (limit %d), "+
				"%d outgoing issuers (limit %d)",
			len(e.Behind), len(e.Settled), MaxBehind, len(e.Sample), MaxSample, len(e.Goal.Leave), MaxLeave)
	}
	if !ascend(e.Behind, func(b Behind) uint64 { return b.Consumer }) ||
		!ascend(e.Settled, func(x uint64) uint64 { return x }) ||
		!ascend(e.Sample, func(l Laggard) uint64 { return l.Consumer }) {
		return errors.New("the consumers in the status record are not sorted")
	}
	for i, id := range e.Goal.Leave {
		ascends := i == 0 || e.Goal.Leave[i-1] < id
		if raw, ok := unhex(id); !ok || len(raw) == 0 || len(raw) > maxIssuer || !ascends {
			return fmt.Errorf("goal issuer %.140q must be 1 to %d bytes of hex, in ascending order", id, maxIssuer)
		}
	}
	for _, x := range e.Behind {
		if s := x.Until.Unix(); s <= 0 || s > maxTime {
			return fmt.Errorf("consumer expiry %s is out of range", x.Until)
		}
	}
	for _, t := range []time.Time{e.MaxNotAfter, e.Lost} {
		if !t.IsZero() && (t.Unix() <= 0 || t.Unix() > maxTime) {
			return fmt.Errorf("announced certificate expiry %s is out of range", t)
		}
	}
	for _, x := range e.Sample {
		if len(x.Name) > MaxName || len(x.Why) > MaxWhy || !utf8.ValidString(x.Name) || !utf8.ValidString(x.Why) {
			return fmt.Errorf("consumer name and reason have %d and %d bytes; the limits are %d and %d bytes of UTF-8",
				len(x.Name), len(x.Why), MaxName, MaxWhy)
		}
	}
	return nil
}

// ascend reports whether a list is strictly ascending.
func ascend[T any](all []T, of func(T) uint64) bool {
	for i := range all {
		if i > 0 && of(all[i]) <= of(all[i-1]) {
			return false
		}
	}
	return true
}

// first returns the earliest expiry in Behind, which must not be empty.
func (e *Evidence) first() int64 {
	least := int64(math.MaxInt64)
	for _, x := range e.Behind {
		least = min(least, x.Until.Unix())
	}
	return least
}

// seconds returns a time in Unix seconds, rounded up, or 0 for the zero time.
func seconds(t time.Time) uint64 {
	if t.IsZero() {
		return 0
	}
	return uint64(roundUp(t).Unix())
}

// roundUp rounds a time up to a second.
func roundUp(t time.Time) time.Time {
	return t.Add(time.Second - 1).Truncate(time.Second).UTC()
}

// moment reads a time that was stored as the result of seconds.
func (r *reader) moment() time.Time {
	s := r.number(maxTime)
	if s == 0 {
		return time.Time{}
	}
	return time.Unix(int64(s), 0).UTC()
}

// evidence reads what append wrote. named is set for a record of the current version, which has named fields. Earlier
// versions have the form that package migrate describes.
func (r *reader) evidence(named bool) (e Evidence) {
	e.Goal.Generation = r.number(math.MaxUint64)
	for n := r.number(MaxLeave); n > 0 && !r.bad; n-- {
		size := int(r.take(1)[0])
		id := hex.EncodeToString(r.take(size))
		ascends := len(e.Goal.Leave) == 0 || e.Goal.Leave[len(e.Goal.Leave)-1] < id
		if size == 0 || size > maxIssuer || !ascends {
			r.bad = true
		}
		e.Goal.Leave = append(e.Goal.Leave, id)
	}
	e.MaxNotAfter = r.moment()
	e.Lost = r.moment()
	e.Total = r.number(math.MaxUint64)
	e.Behind = r.behind()
	n := int(r.number(MaxBehind))
	if 8*n > len(r.rest) {
		r.bad = true
	}
	for i := 0; i < n && !r.bad; i++ {
		x := binary.BigEndian.Uint64(r.take(8))
		if i > 0 && x <= e.Settled[i-1] {
			r.bad = true
		}
		e.Settled = append(e.Settled, x)
	}
	for n, i := int(r.number(MaxSample)), 0; i < n && !r.bad; i++ {
		x := Laggard{Consumer: binary.BigEndian.Uint64(r.take(8)), Name: r.text(MaxName), Why: r.text(MaxWhy)}
		if named {
			x.Reason = wait.Reason(r.take(1)[0])
		}
		if i > 0 && x.Consumer <= e.Sample[i-1].Consumer {
			r.bad = true
		}
		e.Sample = append(e.Sample, x)
	}
	if named {
		r.fields(&e)
	} else {
		r.migrateSample(&e)
	}
	return e
}

// migrateSample moves the fields and the reasons out of the sample, where earlier versions of the record stored them.
func (r *reader) migrateSample(e *Evidence) {
	stored := e.Sample
	e.Sample = nil
	var fields []field
	for _, l := range stored {
		if name, value := migrate.Field(l.Consumer, l.Name, l.Why); name != "" {
			fields = append(fields, field{name, value})
		} else {
			l.Reason = migrate.Reason(l.Why)
			e.Sample = append(e.Sample, l)
		}
	}
	slices.SortFunc(fields, byName)
	r.bad = r.bad || !e.setFields(fields)
}

// behind reads Evidence.Behind. Each entry takes at least 9 bytes.
func (r *reader) behind() (all []Behind) {
	n := int(r.number(MaxBehind))
	if n == 0 || r.bad || 9*n > len(r.rest) {
		r.bad = r.bad || n > 0
		return nil
	}
	first := int64(r.number(maxTime))
	least := int64(math.MaxInt64)
	all = make([]Behind, 0, n)
	for i := 0; i < n && !r.bad; i++ {
		x := Behind{Consumer: binary.BigEndian.Uint64(r.take(8))}
		more := r.number(2*(maxTime-uint64(first)) + 1)
		at := first + int64(more>>1)
		least = min(least, at)
		x.Until = time.Unix(at, 0).UTC()
		x.Here = more&1 != 0
		if i > 0 && x.Consumer <= all[i-1].Consumer {
			r.bad = true
		}
		all = append(all, x)
	}
	r.bad = r.bad || least != first || first == 0
	if r.bad {
		return nil
	}
	return all
}

// text reads a length of at most limit, and that many bytes of UTF-8.
func (r *reader) text(limit uint64) string {
	s := string(r.take(int(r.number(limit))))
	if !utf8.ValidString(s) {
		r.bad = true
	}
	return s
}
