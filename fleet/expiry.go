package fleet

import (
	"context"
	"errors"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/clock"
)

// This file removes the parent's records of downstream servers that no longer matter.

const (
	expireEvery = time.Minute
	// keepExpired is how long the record of a server stays after its last issuer has expired.
	keepExpired = 30 * 24 * time.Hour
	// keepForgotten is how long the record of a forgotten cluster stays after its last issuer has expired, and after
	// the command. It lets an admin take back a mistake.
	keepForgotten = time.Hour
)

// obsolete reports whether a record can be removed: it neither admits nor refuses a server, and the server's last
// issuer expired long enough ago.
func obsolete(x *document.DownstreamServer, now time.Time) bool {
	switch {
	// The config admits a server with a service account. Without its record, a forgotten one could return, and one with
	// separate JWT keys would get the fleet's default.
	case x.Join == nil && (!x.Forgotten.IsZero() || x.JWTKeys == document.Separate):
		return false
	case x.Forgotten.IsZero():
		return !x.Join.Admits(now.Add(-keepExpired)) && now.Sub(clock.Later(x.Until, x.Contact)) > keepExpired
	}
	return now.Sub(clock.Later(x.Until, x.Forgotten)) > keepForgotten
}

// expire removes the obsolete records, if this replica is the leader.
func (s *Recorder) expire(ctx context.Context) {
	a := s.authority
	doc := a.Document()
	now := a.Clock().Earliest(time.Now())
	for _, old := range doc.Of(s.domain).Downstream {
		if !obsolete(&old, now) || !a.IsLeader() {
			continue
		}
		event := "removing the record of cluster " + old.Cluster + ", which has no valid issuer and cannot get one"
		err := s.log.Append(audit.Record{Event: audit.Admin, Actor: audit.ServerActor(a.ReplicaName()), Detail: event})
		if err == nil {
			err = a.ChangeAsLeader(ctx, func(next *document.Document) error {
				state := next.State(s.domain)
				x := state.Downstream.Get(old.Cluster, old.Account)
				if x == nil || !obsolete(x, now) {
					return replica.ErrUnchanged
				}
				state.Fleet.Retire(x.Join)
				removeRecord(state, key{old.Cluster, old.Account})
				return nil
			})
		}
		if err == nil {
			s.logger.Info(event)
		} else if ctx.Err() == nil && !errors.Is(err, replica.ErrNotLeader) {
			s.logger.Warn("cannot yet remove the record of a cluster", "cluster", old.Cluster, "reason", err.Error())
			return
		}
	}
}
