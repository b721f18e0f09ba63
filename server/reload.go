package server

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/yamldoc"
)

// This file reloads the config. It compares the file with the running server as JSON, key by key. A reload applies the
// keys in reloadable, and only reports the others, which need a restart.

// reloadable lists the keys that a reload applies, and takeReloadable copies them. The gates of a rotation rely on
// profile.maxTTL and jwt.ttl, so those change only with a restart. So does a list of siblings that has entries.
var reloadable = []string{
	"admins", "viewers", "scopes", "brokers", "federation", "lifetimes.root", "lifetimes.issuer", "profile.defaultTTL",
	"siblings",
}

// takeReloadable copies the reloadable keys. Of siblings it copies only whether an empty list is declared.
func (c *Config) takeReloadable(from *Config) {
	c.Admins = from.Admins
	c.Viewers = from.Viewers
	c.Scopes = from.Scopes
	c.Brokers = from.Brokers
	c.Federation = from.Federation
	c.Lifetimes = from.Lifetimes
	c.Profile.DefaultTTL = from.Profile.DefaultTTL
	if len(c.Siblings)+len(from.Siblings) == 0 {
		c.Siblings = from.Siblings
	}
}

// current returns the settings from which to read the reloadable keys.
func (s *core) current() *Settings { return cmp.Or(s.reloaded.Load(), s.settings) }

// configChange is the difference between the config file and the running server.
type configChange struct {
	file            *Settings // the parsed file; nil if it is unchanged
	reload, restart []string  // the keys that differ, by what applies them
	unchecked       []string  // why a restart may fail nevertheless
}

// readConfigChange reads and validates the config file.
func (s *core) readConfigChange() (change configChange, err error) {
	if s.settings.source == nil {
		return change, errors.New("the config was not read from a regular file")
	}
	data, err := config.Read(s.settings.file)
	unchanged := bytes.Equal(data, s.settings.source) && s.current() == s.settings
	if err != nil || unchanged {
		return change, err
	}
	change.file, err = parseConfig(data, s.settings.file)
	if err != nil {
		return change, err
	}
	if err := change.file.checkDocument(s.authority.Document()); err != nil {
		return change, change.file.configError(err)
	}
	change.file.source = data
	listsSiblings := len(s.settings.Siblings)+len(change.file.Siblings) > 0
	isReloadable := func(key string) bool {
		return slices.Contains(reloadable, key) && (key != "siblings" || !listsSiblings)
	}
	// The other keys are compared with the config at the start, and the reloadable ones with the last reload.
	change.restart = slices.DeleteFunc(changedKeys(s.settings.source, data), isReloadable)
	change.reload = slices.DeleteFunc(changedKeys(s.current().source, data), func(key string) bool {
		return !isReloadable(key)
	})
	// The host matters only to keys that need a restart. Its faults must not keep an admin from being removed.
	check := &config.Check{OnHost: len(change.restart) > 0}
	err = change.file.check(context.Background(), check, s)
	for _, skipped := range check.Skipped {
		if slices.ContainsFunc(change.restart, func(key string) bool { return groupOf(key) == groupOf(skipped.Key) }) {
			change.unchecked = append(change.unchecked, skipped.Key+": "+skipped.Reason)
		}
	}
	return change, err
}

// groupOf returns the top-level key of a path.
func groupOf(path string) string { return path[:strings.IndexAny(path+".", ".[")] }

// changedKeys returns the sorted paths, such as profile.maxTTL, at which two valid configs differ.
func changedKeys(before, after []byte) []string {
	return differences("", treeOf(before), treeOf(after))
}

// treeOf decodes a valid config into maps. profile and lifetimes are always present, so that adding one of their keys
// is reported by its full path.
func treeOf(config []byte) map[string]any {
	tree := map[string]any{"profile": map[string]any{}, "lifetimes": map[string]any{}} // groups with defaults
	document, _ := yamldoc.One(config)
	_ = json.Unmarshal(document, &tree)
	return tree
}

// changedValues returns JSON with what was added and removed at each path. No reloadable key has a secret.
func changedValues(before, after []byte, paths []string) string {
	elements := func(value any, path string) []any {
		for key := range strings.SplitSeq(path, ".") {
			group, _ := value.(map[string]any)
			value = group[key]
		}
		if list, ok := value.([]any); ok || value == nil {
			return list
		}
		return []any{value}
	}
	only := func(in, notIn []byte, path string) []any {
		others := elements(treeOf(notIn), path)
		return slices.DeleteFunc(append([]any{}, elements(treeOf(in), path)...), func(a any) bool {
			return slices.ContainsFunc(others, func(b any) bool { return reflect.DeepEqual(a, b) })
		})
	}
	changes := map[string]any{}
	for _, path := range paths {
		changes[path] = map[string]any{"added": only(after, before, path), "removed": only(before, after, path)}
	}
	data, _ := json.Marshal(changes) // it was JSON before
	return string(data)
}

// differences returns the sorted paths at which two trees differ, each with a prefix. A list is compared as a whole.
func differences(prefix string, before, after map[string]any) (paths []string) {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))
	for _, key := range collect.Distinct(keys) {
		oldGroup, wasGroup := before[key].(map[string]any)
		newGroup, isGroup := after[key].(map[string]any)
		if wasGroup && isGroup {
			paths = append(paths, differences(prefix+key+".", oldGroup, newGroup)...)
		} else if !reflect.DeepEqual(before[key], after[key]) {
			paths = append(paths, prefix+key)
		}
	}
	return paths
}

// Reload applies the reloadable keys of the config file to a running server: all of them, or none.
func (s *Server) Reload() error {
	actor := audit.ServerActor(s.authority.ReplicaName())
	_, err := s.ReloadAs(actor)
	if err != nil { // the record omits err, which may quote a secret in the wrong place
		_ = s.log.AppendAsync(audit.Record{ // the log reports its own errors
			Event: audit.Admin, Actor: actor, Action: "ReloadConfig", Outcome: audit.OutcomeFailed,
			Detail: "error: the config was refused",
		})
	}
	return err
}

// ReloadAs reloads the config. It also reopens the audit log, for external log rotation, even if the config is refused.
func (s *Server) ReloadAs(actor string) (*adminv1.ConfigReload, error) {
	s.log.Reopen()
	s.logger.Info("audit log reopened")
	s.reloading.Lock()
	defer s.reloading.Unlock()
	change, err := s.readConfigChange()
	if err == nil {
		err = s.apply(change, actor)
	}
	s.reloadErr.Store(&err)
	if err != nil {
		s.logger.Error("cannot reload the config; nothing was changed", "reason", err.Error())
		return nil, err
	}
	return &adminv1.ConfigReload{
		Replica: s.authority.ReplicaName(), ConfigFile: s.settings.file,
		Applied: change.reload, NeedRestart: change.restart, Unchecked: change.unchecked,
	}, nil
}

// apply puts a change's reloadable keys into effect, and audits that. All steps that can fail come before the first
// setting changes.
func (s *Server) apply(change configChange, actor string) error {
	if len(change.restart) > 0 {
		s.logger.Warn("some changes of the config need a restart", "keys", strings.Join(change.restart, ","))
	}
	if len(change.reload) == 0 {
		return nil
	}
	// The new values must also be valid beside the old ones that stay.
	next, err := parseConfig(s.settings.source, s.settings.file, func(c *Config) {
		if len(c.Siblings) == 0 { // an earlier reload may have changed whether the list is there
			c.Siblings = s.current().Siblings
		}
		c.takeReloadable(&change.file.Config)
	})
	if err != nil {
		return fmt.Errorf("the changes depend on others that need a restart: %w", err)
	}
	next.source = change.file.source
	peers, err := s.federation.NewPeers(next.federation)
	if err != nil {
		return next.configError(err)
	}
	if err := s.access.listen(next.remote); err != nil { // the first admin needs the listener
		return next.configError(err)
	}
	keys := strings.Join(change.reload, ",")
	detail := fmt.Sprintf("config reload of %s, from a file with SHA-256 %x", keys, sha256.Sum256(next.source))
	values := changedValues(s.current().source, next.source, change.reload)
	return access.Perform(context.Background(), "ReloadConfig", keys, values, func(ctx context.Context) error {
		if err := access.Record(ctx, s.log, actor, detail); err != nil {
			return err
		}
		if slices.Contains(change.reload, "federation") {
			s.federation.UsePeers(peers)
		}
		s.use(next, keys)
		return nil
	})
}

// use makes the server work with reloaded settings.
func (s *Server) use(next *Settings, keys string) {
	s.reloaded.Store(next)
	s.statusRecords.SetConfig(next.sharedDigests())
	s.settings.profile.SetDefaultTTL(next.profile.DefaultTTL())
	s.authority.Generator.SetLifetimes(next.lifetimes.Root, next.lifetimes.Issuer)
	s.distributor.Siblings().Set().Declare(next.Siblings != nil)
	s.access.svids.Warn(s.logger)
	if err := s.writeAddrFile(); err != nil {
		s.logger.Warn("cannot update the address file", "reason", err.Error())
	}
	s.logger.Info("config reloaded", "keys", keys)
}

// reloadOnHangup reloads the config on each SIGHUP until ctx is canceled.
func (s *Server) reloadOnHangup(ctx context.Context) error {
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	defer signal.Stop(hup)
	for clock.Await(ctx, hup) {
		_ = s.Reload() // it logs its error
	}
	return nil
}

// configProblems compares the config file with the running server.
func (s *Server) configProblems() []health.Finding {
	if s.settings.source == nil {
		return nil
	}
	const subject = "the config file"
	change, err := s.readConfigChange()
	if err != nil {
		return health.Warn("config.invalid", subject, "cannot be used", err.Error())
	}
	reload := strings.Join(change.reload, ", ")
	lasted := s.settings.awaitsRolloutFor()
	if last := s.reloadErr.Load(); reload != "" && last != nil && *last != nil {
		reload += "; the last reload failed: " + (*last).Error()
		lasted = math.MaxInt64
	}
	restart := strings.Join(change.restart, ", ")
	if len(change.unchecked) > 0 {
		restart += "; a restart may fail, so first verify " + strings.Join(change.unchecked, "; ")
	}
	return health.Lasted(lasted, append(
		health.Warn("config.unapplied", subject, "has changes that need a reload", reload),
		health.Warn("config.unapplied", subject, "has changes that need a restart", restart)...)...)
}

// awaitsRolloutFor returns the age of the config file, if a rollout may change it before this server's turn. The
// kubelet updates a ConfigMap in running pods, and replicas restart one by one. Otherwise it is unlimited.
func (s *Settings) awaitsRolloutFor() time.Duration {
	_, noConfigMap := os.Lstat(filepath.Join(filepath.Dir(s.file), "..data"))
	info, err := os.Stat(s.file)
	if err != nil || (noConfigMap != nil && !s.stateStore.Shared()) {
		return math.MaxInt64
	}
	return time.Since(info.ModTime()).Abs()
}
