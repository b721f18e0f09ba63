package consumers

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
)

// This file makes sure that an SVID is recorded before it is sent. Normally the table's file records it. If the disk
// fails, the agent's report asks a server to journal it instead, under a second agent ID, the stand-in. An SVID is
// covered once either has happened.

const (
	// writeTime is how long an SVID waits for the disk before a server is asked to record it.
	writeTime = 2 * time.Second
	// journalTime limits the wait for that server.
	journalTime = 3 * time.Second
)

// progress says which SVIDs may be sent. They are numbered as they enter the table, and each write or report covers all
// that have entered.
type progress struct {
	// The highest numbers that have entered the table, and that are in the file.
	entered, stored uint64
	// The highest numbers that a server was asked to journal, and that it has journaled.
	asked, journaled uint64
	advanced         notify.Guarded // stored or journaled has risen
	standIn          []byte         // nil until a server is first asked
	reported         bool           // Unrecorded has been called, so a server may answer
}

func (p *progress) covers(number uint64) bool { return number <= max(p.stored, p.journaled) }

// Hand records SVIDs that are about to be sent, and returns once they are on disk or in a server's journal. After an
// error they must not be sent.
func (s *Stream) Hand(ctx context.Context, svids []SVID) (err error) {
	t := s.table
	t.mu.Lock()
	defer t.mu.Unlock()
	defer func() { s.withheld = err }()
	before := t.progress.entered
	last, err := t.enter(s.of, svids)
	if err != nil || t.progress.covers(last) || t.await(ctx, last, t.scheduleWrite().done, writeTime) {
		return err
	}
	if t.progress.standIn == nil {
		t.progress.standIn = make([]byte, len(t.id))
		rand.Read(t.progress.standIn)
	}
	t.progress.asked = t.progress.entered
	t.signal()
	firstTry := last > before // a retry must not keep holding up the stream's roots
	if firstTry && t.progress.reported && t.await(ctx, last, nil, journalTime) {
		return nil
	}
	return fmt.Errorf("the consumer table %s cannot be written, and no server has recorded the SVID instead", t.file)
}

// await reports whether an SVID is covered before done is closed or the limit passes. It releases mu meanwhile.
func (t *Table) await(ctx context.Context, number uint64, done <-chan struct{}, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for !t.progress.covers(number) && ctx.Err() == nil {
		advanced := t.progress.advanced.Next()
		t.mu.Unlock()
		select {
		case <-advanced:
		case <-ctx.Done():
		case <-done:
			cancel()
		}
		t.mu.Lock()
	}
	return t.progress.covers(number)
}

// setStored records a successful write. mu is held.
func (t *Table) setStored(number uint64) {
	if t.progress.asked > t.progress.stored {
		t.signal()
	}
	t.saved = time.Now()
	t.progress.stored = number
	t.progress.advanced.Notify()
}

// Unrecorded returns the stand-in's ID, and the highest number that a server must journal, or 0 if the file has them
// all. They go into the report with the State that is read next.
func (t *Table) Unrecorded() (standIn []byte, number uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.progress.reported = true
	if t.progress.asked > t.progress.stored {
		number = t.progress.asked
	}
	return t.progress.standIn, number
}

// Journaled records that a server has taken over the report with a number from Unrecorded.
func (t *Table) Journaled(number uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.progress.journaled = max(t.progress.journaled, min(number, t.progress.asked))
	t.progress.advanced.Notify()
}

// enter adds new SVIDs to a row, and returns the highest number among all the given ones. mu is held.
func (t *Table) enter(c *consumer, svids []SVID) (last uint64, _ error) {
	if len(svids) > 0 && len(c.SVIDs) == 0 && t.rows.count() >= maxConsumers {
		return 0, fmt.Errorf("consumer table %s is full (%d rows)", t.file, maxConsumers)
	}
	if len(svids) > 0 {
		c.path = svids[0].Path
	}
	for _, v := range svids {
		if i := c.find(v.Name, v.Version); i >= 0 {
			last = max(last, c.SVIDs[i].number)
			continue
		}
		h := handed{
			Name: v.Name, Version: v.Version, Issuer: hexBytes(v.Issuer), Serial: v.Serial, NotAfter: v.NotAfter.UTC(),
		}
		h.expiry = t.now().up + time.Until(v.NotAfter)
		h.lifetime = v.Lifetime
		if err := h.check(); err != nil {
			return 0, fmt.Errorf("consumer table: %w", err)
		}
		if len(c.SVIDs) >= maxSVIDs && !c.shrink() {
			return 0, fmt.Errorf("consumer table: %s has reached the limit of %d SVIDs from different issuers",
				c.name(), maxSVIDs)
		}
		t.progress.entered++
		h.number = t.progress.entered
		last = h.number
		c.SVIDs = append(c.SVIDs, h)
		t.signal()
	}
	return last, nil
}
