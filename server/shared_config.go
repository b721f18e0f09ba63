package server

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust"
)

// This file reports replicas whose configs differ. Each replica publishes digests in its status record, and compares
// the others' with its own. sharedDigests covers the keys that decide whom it trusts, and shared_rules.go the rest.

// sharedDigests returns KEY=DIGEST for each key that decides whom a replica trusts.
func sharedDigests(s *Settings) []string {
	domains := collect.Map(s.federation.Domains(), trust.Domain.String)
	return []string{
		digestOf("admins", s.Admins), digestOf("viewers", s.Viewers), digestOf("scopes", s.Scopes),
		digestOf("federation", domains),
	}
}

// digestOf returns KEY=DIGEST for a list, whatever the order of its entries.
func digestOf[T any](key string, entries []T) string {
	encoded := collect.Map(entries, func(entry T) []byte {
		data, _ := json.Marshal(entry) // it was decoded from JSON
		return data
	})
	slices.SortFunc(encoded, bytes.Compare)
	return fmt.Sprintf("%s=%.8x", key, sha256.Sum256(slices.Concat(encoded...)))
}

// replicaFacts is what a replica publishes for the findings of the others. The times are in Unix seconds.
type replicaFacts struct {
	Changed int64  `json:"c"` // its last start or reload
	Backup  int64  `json:"b"` // its last backup
	Rules   string `json:"r"` // see ruleDigest; empty if the record has no facts
}

// factsOf decodes the facts in a status record. They are zero if it has none.
func factsOf(n *statusrecord.Record) (f replicaFacts) {
	_ = json.Unmarshal([]byte(n.Facts()), &f)
	return f
}

// sharedConfig compares this replica's config with those of the others.
type sharedConfig struct {
	current       func() *Settings // as of the last reload
	backups       BackupHistory
	statusRecords *statusrecord.Store

	mu       sync.Mutex // guards the rest
	digested *Settings  // the settings that rules and facts were computed from
	rules    map[string]any
	facts    replicaFacts
}

// compareConfigs creates the comparison. On a shared store it publishes the facts at once.
func compareConfigs(s *replicaState) *sharedConfig {
	c := &sharedConfig{current: s.current.Load, backups: s.settings.Backups, statusRecords: s.statusRecords}
	if s.settings.Storage.store.Shared() {
		c.publish() // in the first record
	}
	return c
}

// Run keeps the published facts current.
func (c *sharedConfig) Run(ctx context.Context) error {
	return task.Loop{Every: statusrecord.HeartbeatInterval / 6, Delayed: true}.Run(ctx, task.Do(c.publish))
}

// publish puts this replica's current facts into its status record.
func (c *sharedConfig) publish() {
	_, facts := c.own()
	facts.Backup = c.backups.LastBackup("").Unix()
	data, _ := json.Marshal(facts) // numbers and a string always encode
	c.statusRecords.SetFacts(string(data))
}

// own returns this replica's rules and facts. It computes them again after a reload.
func (c *sharedConfig) own() (rules map[string]any, _ replicaFacts) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if current := c.current(); current != c.digested {
		c.digested = current
		c.rules = sharedRules(current)
		c.facts = replicaFacts{Changed: time.Now().Unix()}
		for _, key := range slices.Sorted(maps.Keys(c.rules)) {
			_, digest := ruleDigest(key, c.rules[key])
			c.facts.Rules += digest + " "
		}
	}
	return c.rules, c.facts
}

// problems names the running replicas whose config differs from this one's. The finding's age counts from the last
// start or reload of any replica, because configs differ during a rollout.
func (c *sharedConfig) problems() []health.Finding {
	trusted := sharedDigests(c.current())
	rules, facts := c.own()
	changed := facts.Changed
	var cases []string
	for _, n := range c.statusRecords.Others() {
		if n.Stopped() || time.Since(n.Seen) >= 2*statusrecord.HeartbeatInterval {
			continue
		}
		at := " at replica " + n.Replica
		for _, digest := range n.Config() {
			if key, _, _ := strings.Cut(digest, "="); !slices.Contains(trusted, digest) {
				cases = append(cases, key+at)
			}
		}
		other := factsOf(&n)
		changed = max(changed, other.Changed)
		for _, key := range differingRules(&c.current().Config, rules, strings.Fields(other.Rules)) {
			if other.Rules != "" && !slices.Contains(cases, key+at) {
				cases = append(cases, key+at)
			}
		}
	}
	differs := health.Warn("config.differs", "replica "+c.statusRecords.Replica(), "has other settings", cases...)
	return health.Lasted(time.Since(time.Unix(changed, 0)).Abs(), differs...)
}
