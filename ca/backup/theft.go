package backup

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// This file computes the state after the theft of a server. The thief has the sealing key, so he may also have written
// the state. The recovery therefore gives up every key and credential that a server holds, and lists the recent changes
// of the state for an admin to review.

// Theft describes a recovery.
type Theft struct {
	Domain trust.Domain
	Since  time.Time           // the earliest time of the theft
	Ticket *endorsement.Ticket // nil without a recovery key
	// Force accepts a ticket, or the lack of one, that does not fit the recovery key in the state.
	Force bool
	By    document.Import
	// StolenKeys is the text of the sealing key file, and SealingKey that of the file which replaces it.
	StolenKeys, SealingKey string
	Secrets                []string // see ExternalSecrets

	Setup       advice.Setup
	ServerFlags string // select this CA's server in an advised command, with a leading space; may be empty
}

// stolenState is what a rule changes or lists in a recovery.
type stolenState struct {
	*Theft
	d           *document.Document
	s           *document.DomainState // the state of Theft.Domain in d
	lineage     trust.Domain
	old, sealer *keys.Sealer // with the stolen sealing keys, and with the new one
	err         error
	changes     []string // each begins with its time; see changed
}

// changed lists a change, unless it was made before the theft.
func (t *stolenState) changed(at time.Time, format string, args ...any) {
	if !at.Before(t.Since.Truncate(time.Second)) {
		t.changes = append(t.changes, text.Time(at)+"  "+fmt.Sprintf(format, args...))
	}
}

// changedSince lists the changes that can give a thief an identity, by the times that the state records.
func (t *Theft) changedSince(d *document.Document) []string {
	state := &stolenState{Theft: t, d: d, s: d.Of(t.Domain), changes: []string{}}
	for _, r := range table() {
		if r.list != nil {
			r.list(state)
		}
	}
	slices.Sort(state.changes)
	return state.changes
}

// ErrTicketUsed means that the state was recovered with the same ticket before.
var ErrTicketUsed = errors.New("this ticket was already used; for another theft, sign a new one")

// Recover returns the state that replaces a stolen one, which must have all entries inline. The result is the first
// version of an epoch above seen, and is sealed with t.SealingKey alone. The root and the issuer are tainted, and sign
// until a rotation replaces them.
func Recover(stolen *document.Document, seen uint64, t Theft) (*document.Document, *TheftReport, error) {
	line, ok := stolen.LineageKey(t.Domain)
	if !ok {
		return nil, nil, stolen.CheckDomain(t.Domain)
	}
	if t.Since.After(t.By.Time.Add(time.Second)) { // it would hide every change
		return nil, nil, fmt.Errorf("the time of the theft, %s, is in the future", text.Time(t.Since))
	}
	old, errOld := keys.ParseSealer(t.StolenKeys, "")
	sealer, errNew := keys.ParseSealer(t.SealingKey, "")
	if err := cmp.Or(errOld, errNew, t.checkTicket(stolen.Of(line))); err != nil {
		return nil, nil, err
	}
	// A MAC of the new key verifies with the old ones only if it is one of them.
	if old.CheckMAC(nil, sealer.MAC(nil)) {
		return nil, nil, errors.New("the new sealing key is one of the stolen ones")
	}
	d := stolen.Clone()
	state := &stolenState{Theft: &t, d: d, s: d.Of(line), lineage: line, old: old, sealer: sealer}
	for _, r := range table() {
		if r.end == nil {
			continue
		}
		r.end(state)
		if state.err != nil {
			return nil, nil, state.err
		}
	}
	next, err := d.ReissueBy(seen, t.By)
	if err == nil {
		err = next.Reseal(sealer.With(old))
	}
	if err != nil {
		return nil, nil, err
	}
	next.Of(line).TaintedAt = next.Version
	return next, t.report(stolen, next), nil
}

// checkTicket refuses a recovery that the clients would not follow, although a suitable ticket would make them. Force
// overrides that, except for a ticket that was already used.
func (t *Theft) checkTicket(s *document.DomainState) error {
	history := s.History()
	last := history.Last()
	if t.Ticket == nil {
		if len(last.Recovery) > 0 && !t.Force {
			return fmt.Errorf("this CA has the recovery key %s, so give a ticket from `chancery recovery-key "+
				"sign FILE --ticket OUT`. If that key is lost or is the thief's, use the option force; every client "+
				"then needs the new pin",
				endorsement.PinOf(last.Recovery))
		}
		return nil
	}
	next := &t.Ticket.Statement
	switch {
	case slices.Contains(history.Pins(), endorsement.PinOf(next.Key)):
		return ErrTicketUsed
	case t.Force:
	case !bytes.Equal(next.By, last.Recovery):
		has := "no recovery key"
		if len(last.Recovery) > 0 {
			has = "the recovery key " + endorsement.PinOf(last.Recovery)
		}
		return fmt.Errorf("the ticket is signed by recovery key %s, but the state has %s. If the thief or a restore has "+
			"changed that, and clients know the ticket's key, use the option force", endorsement.PinOf(next.By), has)
	case next.Serial <= last.Serial:
		return fmt.Errorf("the ticket is older than the recovery key's last statement, so clients would ignore it; "+
			"sign another with --after %d", last.Serial)
	}
	return nil
}
