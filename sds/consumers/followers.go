package consumers

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/sds/socket"
)

// This file lists the workloads that depend on this agent for renewals. A consumer depends on renewals while it has a
// stream for an SVID. One that closes its streams no longer does, but a follower may lose them against its will: a
// volume when the CSI driver stops, and a running program when the agent does. So the table remembers followers beyond
// the expiry of their SVIDs, and across restarts.

// follower is a volume, or a proxy or a writer that has stayed connected. Other clients of the Workload API may have
// left their streams open by mistake, so they are followers only while they fail.
type follower struct {
	Boot    string `json:"boot"`
	PID     int32  `json:"pid,omitempty"` // 0 for a volume, and for a process that is not visible
	Start   uint64 `json:"start,omitempty"`
	Name    string `json:"name"`
	Pod     string `json:"pod,omitempty"`
	PodUID  string `json:"podUID,omitempty"`
	Path    string `json:"path"`
	Volume  bool   `json:"volume,omitempty"`
	Failing bool   `json:"failing,omitempty"` // when it was last connected
}

// followerKey is the same for all rows of one follower. A process that is not visible gets a row for each connection.
func (r *row) followerKey() string {
	switch {
	case r.dir.Volume:
		return fmt.Sprintf("follower/%s/%s", r.PodUID, r.dir.volumeName())
	case r.PID <= 0:
		return fmt.Sprintf("follower/%d", r.UID)
	}
	return "follower/" + r.writerKey()
}

// followerSet holds the followers of a table. The zero value is empty. The table's lock guards it.
type followerSet struct {
	byKey map[string]follower // by followerKey
	dirty bool                // it has changed since the table was last encoded
}

// workloads returns the workloads as of the last calls of Lacks, and counts the directories whose writer has left.
func (s *followerSet) workloads(rows *rowSet) (all []delivered.Workload, unobserved int) {
	// A follower is lost unless the loop below finds it connected.
	lost := maps.Clone(s.byKey)
	idle := map[string]bool{} // connected, but no longer for an SVID
	for _, c := range rows.live {
		if h := c.worstHolding(); h != nil {
			delete(lost, c.followerKey())
			all = append(all, s.connectedWorkload(c, *h, rows.boot)...)
		} else if len(c.streams) > 0 && !c.dir.Volume && time.Since(c.joined) > minLack {
			idle[c.followerKey()] = true
		}
	}
	// For each follower, the delivered SVID that expires last.
	last := map[string]SVID{}
	for _, c := range rows.withSVIDs() {
		if len(lost) == 0 && len(c.streams) > 0 {
			continue
		}
		key := c.followerKey()
		_, follows := s.byKey[key]
		if v := c.lastDelivered(SVID{}, ""); follows && v.NotAfter.After(last[key].NotAfter) {
			last[key] = v
		} else if !follows && c.dir.Path != "" && len(c.streams) == 0 {
			unobserved++
		}
	}
	for key, f := range lost {
		if idle[key] || f.Boot != rows.boot || socket.Exited(f.PID, f.Start) {
			s.forget(key)
		} else {
			all = append(all, f.lost(last[key]))
		}
	}
	return all, unobserved
}

// connectedWorkload returns the workload of a connected consumer, or none while it waits for its first SVID. It also
// adds the consumer to the followers, or removes it.
func (s *followerSet) connectedWorkload(c *consumer, h holding, boot string) []delivered.Workload {
	key := c.followerKey()
	known, follows := s.byKey[key]
	if h.starting && !known.Failing {
		return nil
	}
	f := follower{
		Boot: boot, Name: c.name(), Pod: c.Pod, PodUID: c.PodUID, Path: cmp.Or(h.svid.Path, known.Path),
		Volume: c.dir.Volume, Failing: h.lacks != "" || !time.Now().Before(h.svid.NotAfter),
	}
	if !f.Volume && c.PID > 0 {
		f.PID = c.PID
		f.Start = c.Start
	}
	// Writers and proxies reconnect by themselves. A consumer stays if it is more than a short-lived fetch.
	reconnects := c.dir.Path != "" || c.usesSDS()
	stays := f.Path != "" && (follows || f.Volume || time.Since(c.joined) > settleTime)
	switch {
	case !stays || c.For != "" || (!reconnects && !f.Failing):
		s.forget(key)
	case f != known && (follows || len(s.byKey) < maxConsumers):
		s.byKey = collect.Put(s.byKey, key, f)
		s.dirty = true
	}
	w := f.workload(h.svid)
	w.Lacks = h.lacks
	return []delivered.Workload{w}
}

// forget removes a follower, if there is one with that key.
func (s *followerSet) forget(key string) {
	if _, known := s.byKey[key]; known {
		delete(s.byKey, key)
		s.dirty = true
	}
}

// forgetPod removes the followers of a pod.
func (s *followerSet) forgetPod(uid string) {
	maps.DeleteFunc(s.byKey, func(_ string, f follower) bool { return f.PodUID == uid })
}

// podsWithVolumes returns the pod UID of each volume.
func (s *followerSet) podsWithVolumes() (uids []string) {
	for _, f := range s.byKey {
		if f.Volume {
			uids = append(uids, f.PodUID)
		}
	}
	return uids
}

// worstHolding returns the worst holding among the consumer's streams, or nil if none of them is for an SVID. mu is
// held.
func (c *consumer) worstHolding() (worst *holding) {
	for s := range c.streams {
		if s.holds != nil && (worst == nil || s.holds.isWorseThan(*worst)) {
			worst = s.holds
		}
	}
	return worst
}

func (f follower) workload(has SVID) delivered.Workload {
	return delivered.Workload{
		Name: f.Name, Pod: f.Pod, PodUID: f.PodUID, Volume: f.Volume, Path: f.Path,
		Issuer: has.Issuer, NotAfter: has.NotAfter, Lifetime: has.Lifetime,
	}
}

// lost returns the workload of a follower without a stream.
func (f follower) lost(has SVID) delivered.Workload {
	w := f.workload(has)
	w.Unseen = f.PID == 0 && !f.Volume
	w.Lost = "it has not reconnected since the agent restarted"
	if f.Volume {
		w.Lost = "the CSI driver is not connected"
	}
	if f.Failing {
		w.Lacks = w.Lost
	}
	return w
}

// Closed records that the client has closed the stream, or that the agent has refused to go on with it. Call it before
// Leave, unless the agent is stopping.
func (s *Stream) Closed() {
	c := s.of
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	s.holds = nil
	served := len(s.seen.SVIDs) > 0 || slices.ContainsFunc(c.SVIDs, func(h handed) bool { return h.number > 0 })
	if served && !c.dir.Volume && c.worstHolding() == nil {
		s.table.followers.forget(c.followerKey())
	}
	if len(c.streams) == 1 {
		s.table.noteDeath(c)
	}
}
