package evidence

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"time"

	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
)

// This file saves the ledger when the server stops, and loads it at the next start.

const (
	snapshotContext = "consumers of a server, format 1"
	maxSnapshot     = 64 << 20
)

// snapshot is the ledger of a process that has stopped signing. It is complete only if that process also wrote the
// replica's last status record. After a crash there is none, and the journal takes its place.
type snapshot struct {
	Instance uint64    // identifies the process, as in its status records
	Unlisted time.Time // when the last certificate expires whose holder is not in Entries
	Entries  map[uint64]savedEntry
	Failed   map[string]failure  `json:",omitempty"`
	Refused  map[uint64]failure  `json:",omitempty"`
	Holders  []*delivered.Holder `json:",omitempty"`
}

// savedEntry, savedReport and savedLeaf are the stored forms of entry, report and leaf. Their field names are part of
// the format. entry.saved shows which field each one stores.
type savedEntry struct {
	Name                           string
	Agent, Twice                   bool
	Pod, Low, Last, Serial, Before uint64
	Answered, Proof, Sure          int64
	Keep                           uint32
	Given                          []savedLeaf
	Reports                        []savedReport `json:"Said"`
	Client                         *Client       `json:",omitempty"`
	Holder                         *Client       `json:",omitempty"` // only if it is not Client
	Latest                         *Leaf         `json:",omitempty"`
	Identity                       string        `json:",omitempty"`
	Origin                         Origin        `json:",omitzero"`
	Recovered, StandIn             bool          `json:",omitempty"`
}

type savedReport struct {
	Began, At int64
	Expiry    uint32 `json:"Ends"`
	Low       uint64
	Details   []detail `json:",omitempty"`
	Omitted   int      `json:",omitempty"`
	Groups    []group  `json:",omitempty"`
	Held      []savedLeaf

	// MigrationBundles and Keys are always written as true. A stored report without them is from an agent that is not
	// supported.
	MigrationBundles bool `json:"Kin"`
	Keys             bool
	// WithoutTable is only read. It marks an agent without a table, whose certificates last for up to Lifetime seconds
	// after At.
	WithoutTable bool   `json:"Blind,omitempty"`
	Lifetime     uint32 `json:"Life,omitempty"`
}

type savedLeaf struct {
	Issuer uint64
	Until  uint32
	At     int64
}

func saveLeaves(all []leaf) []savedLeaf {
	return collect.Map(all, func(x leaf) savedLeaf { return savedLeaf{x.issuer, x.until, x.at} })
}

func loadLeaves(all []savedLeaf) []leaf {
	return collect.Map(all, func(x savedLeaf) leaf { return leaf{x.Issuer, x.Until, x.At} })
}

// saved returns the stored form of an entry. It leaves out the details of an agent that is connected or has reported
// within a minute, because that agent will send them again.
func (e *entry) saved(now time.Time) savedEntry {
	s := savedEntry{
		Name: e.name, Agent: e.agent, Twice: e.sharedTable, Pod: e.pod, Low: e.minGeneration, Last: e.lastGeneration,
		Serial: e.serial, Before: e.predecessor, Answered: e.respondedAt, Proof: e.confirmAfter, Sure: e.confirmedAt,
		Keep: e.keepUntil, Given: saveLeaves(e.issued), Client: e.client,
		Latest: e.latest, Identity: e.identity, Origin: e.origin, Recovered: e.recovered, StandIn: e.isStandIn,
	}
	if e.holder != e.client {
		s.Holder = e.holder
	}
	for _, x := range e.reports {
		if x.stream != nil || now.UnixMilli()-x.at < time.Minute.Milliseconds() { // the agent is alive
			x.details, x.omitted = nil, x.omitted+len(x.details)
		}
		x = x.withProgramsHeld()
		s.Reports = append(s.Reports, savedReport{
			Began: x.opened, At: x.at, Expiry: x.expiry, Low: x.generation, Held: saveLeaves(x.held),
			Details: x.details, Omitted: x.omitted, Groups: x.groups, MigrationBundles: true, Keys: true,
		})
	}
	return s
}

func (s *savedEntry) load() *entry {
	return &entry{
		name: s.Name, agent: s.Agent, sharedTable: s.Twice, pod: s.Pod, minGeneration: s.Low, lastGeneration: s.Last,
		serial: s.Serial, predecessor: s.Before, respondedAt: s.Answered, confirmAfter: s.Proof, confirmedAt: s.Sure,
		keepUntil: s.Keep, issued: loadLeaves(s.Given), client: s.Client,
		holder: cmp.Or(s.Holder, s.Client), latest: s.Latest, identity: s.Identity, origin: s.Origin,
		recovered: s.Recovered, isStandIn: s.StandIn, reports: collect.Map(s.Reports, savedReport.load),
	}
}

// load converts a stored report. The report of an unsupported agent acknowledges nothing. Until the agent reports
// again, or its certificates expire, it may have any roots and a certificate of any issuer.
func (s savedReport) load() report {
	x := report{
		opened: s.Began, at: s.At, expiry: s.Expiry, generation: s.Low, held: loadLeaves(s.Held),
		details: s.Details, omitted: s.Omitted, groups: s.Groups,
	}
	if x.groups == nil {
		x.groups = unknownProgram
	}
	if s.WithoutTable {
		x.expiry = uint32(s.At/1000) + s.Lifetime
	}
	if s.WithoutTable || !s.MigrationBundles || !s.Keys {
		x.generation = 0
		x.held = append(x.held, leaf{issuer: 0, until: x.lastExpiry(), at: x.at})
	}
	return x
}

// save writes the snapshot. The caller holds mu, and nothing is being signed.
func (l *Ledger) save(now time.Time) error {
	if l.config.File == "" {
		return nil
	}
	s := snapshot{Instance: l.config.StatusRecords.Mine().Instance, Unlisted: l.unlisted()}
	s.Entries = map[uint64]savedEntry{}
	l.failures.mu.Lock()
	s.Failed = maps.Clone(l.failures.byHost)
	s.Refused = maps.Clone(l.failures.byName)
	l.failures.mu.Unlock()
	encode := l.encodeWhole
	size := int(l.count.Load())
	var holders shardHolders
	for i := range holders {
		holders[i] = l.storedHolders(i)
		size += collect.Sum(holders[i], weight)
	}
	if size > maxSinglePartEntries {
		encode = l.encodeParts
	}
	data, err := encode(&s, &holders, now)
	if err != nil {
		return err
	}
	return durable.Replace(l.config.File, data, 0o600)
}

// shardHolders has the stored holders of each shard.
type shardHolders [shards][]*delivered.Holder

// encodeWhole encodes a small ledger as one sealed JSON document. A large one uses encodeParts.
func (l *Ledger) encodeWhole(s *snapshot, holders *shardHolders, now time.Time) ([]byte, error) {
	for i := range l.shards {
		l.saveShard(i, holders[i], s, now)
	}
	data, err := json.Marshal(s)
	return l.config.Sealer.Seal(data, snapshotContext), err
}

// saveShard adds a shard's entries and holders to a snapshot.
func (l *Ledger) saveShard(i int, holders []*delivered.Holder, to *snapshot, now time.Time) {
	l.shards[i].each(func(consumer uint64, e *entry) { to.Entries[consumer] = e.saved(now) })
	to.Holders = append(to.Holders, holders...)
}

// restore loads the snapshot, if there is one, before the ledger is used.
func (l *Ledger) restore() {
	s, entries, err := l.takeSnapshot()
	if err != nil {
		l.config.Logger.Warn("cannot load the saved consumers; rotations may wait until their certificates expire",
			"file", l.config.File, "reason", err.Error())
	}
	if s == nil || err != nil {
		return
	}
	for consumer, e := range entries {
		l.shard(consumer).all[consumer] = e
	}
	l.count.Store(int64(len(entries)))
	for _, h := range s.Holders {
		l.absent.put(h)
	}
	maps.Copy(l.failures.byHost, s.Failed)
	maps.Copy(l.failures.byName, s.Refused)
	l.restored = coverage{Instances: []uint64{s.Instance}, Unlisted: s.Unlisted}
	l.fromSnapshot = true
}

// takeSnapshot reads the file and empties it. Otherwise, if this process signed and crashed before writing its first
// status record, the next one would consider the snapshot complete.
func (l *Ledger) takeSnapshot() (*snapshot, map[uint64]*entry, error) {
	info, err := os.Stat(l.config.File)
	switch {
	case errors.Is(err, fs.ErrNotExist) || (err == nil && info.Size() == 0):
		return nil, nil, nil
	case err != nil:
		return nil, nil, err
	case info.Size() > maxSnapshot:
		return nil, nil, fmt.Errorf("it is larger than %d bytes", maxSnapshot)
	}
	sealed, err := infile.Read(l.config.File, maxSnapshot)
	if err := errors.Join(err, durable.Replace(l.config.File, nil, 0o600)); err != nil {
		return nil, nil, err
	}
	return l.decodeSnapshot(sealed)
}
