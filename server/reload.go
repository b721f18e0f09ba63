package server

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/config"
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

// Reloader applies the reloadable keys of the config file to a running server, and reports the changes that wait.
type Reloader struct {
	state      *replicaState
	federation *federation.Controller
	access     *adminAccess
	siblings   *siblings.Set
	listeners  *listeners

	mu      sync.Mutex            // held during a reload
	lastErr atomic.Pointer[error] // of the last reload
}

// configChange is the difference between the config file and the running server.
type configChange struct {
	file            *Settings // the parsed file; nil if it is unchanged
	reload, restart []string  // the keys that differ, by what applies them
	unchecked       []string  // why a restart may fail nevertheless
}

// readConfigChange reads and validates the config file.
func (r *Reloader) readConfigChange() (change configChange, err error) {
	s := r.state
	if s.settings.source == nil {
		return change, errors.New("the config was not read from a regular file")
	}
	data, err := config.Read(s.settings.file)
	unchanged := bytes.Equal(data, s.settings.source) && s.current.Load() == s.settings
	if err != nil || unchanged {
		return change, err
	}
	change.file, err = parseConfig(data, s.settings.file, s.settings.extensions)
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
	change.reload = slices.DeleteFunc(changedKeys(s.current.Load().source, data), func(key string) bool {
		return !isReloadable(key)
	})
	// The host matters only to keys that need a restart. Its faults must not keep an admin from being removed.
	check := &config.Check{OnHost: len(change.restart) > 0}
	err = checkStart(context.Background(), change.file, check, &runningServer{
		started: s.settings, current: s.current.Load(), sealer: s.sealer, keys: s.keys.Store(),
		document: s.authority.Document,
	})
	for _, skipped := range check.Skipped {
		if slices.ContainsFunc(change.restart, func(key string) bool { return groupOf(key) == groupOf(skipped.Key) }) {
			change.unchecked = append(change.unchecked, skipped.Key+": "+skipped.Reason)
		}
	}
	return change, err
}

// Reload applies the reloadable keys of the config file to a running server: all of them, or none.
func (r *Reloader) Reload() error {
	s := r.state
	actor := audit.ServerActor(s.authority.ReplicaName())
	_, err := r.reloadAs(actor)
	if err != nil { // the record omits err, which may quote a secret in the wrong place
		_ = s.log.AppendAsync(audit.Record{ // the log reports its own errors
			Event: audit.Admin, Actor: actor, Action: "ReloadConfig", Outcome: audit.OutcomeFailed,
			Detail: "error: the config was refused",
		})
	}
	return err
}

// reloadAs reloads the config. It also reopens the audit log, for external log rotation, even if the config is refused.
func (r *Reloader) reloadAs(actor string) (*adminv1.ConfigReload, error) {
	s := r.state
	s.log.Reopen()
	s.logger.Info("audit log reopened")
	r.mu.Lock()
	defer r.mu.Unlock()
	change, err := r.readConfigChange()
	if err == nil {
		err = r.apply(change, actor)
	}
	r.lastErr.Store(&err)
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
func (r *Reloader) apply(change configChange, actor string) error {
	s := r.state
	if len(change.restart) > 0 {
		s.logger.Warn("some changes of the config need a restart", "keys", strings.Join(change.restart, ","))
	}
	if len(change.reload) == 0 {
		return nil
	}
	// The new values must also be valid beside the old ones that stay.
	next, err := parseConfig(s.settings.source, s.settings.file, s.settings.extensions, func(c *Config) {
		if len(c.Siblings) == 0 { // an earlier reload may have changed whether the list is there
			c.Siblings = s.current.Load().Siblings
		}
		c.takeReloadable(&change.file.Config)
	})
	if err != nil {
		return fmt.Errorf("the changes depend on others that need a restart: %w", err)
	}
	next.source = change.file.source
	peers, err := r.federation.NewPeers(next.federation)
	if err != nil {
		return next.configError(err)
	}
	if err := r.access.listen(next.admins.remote); err != nil { // the first admin needs the listener
		return next.configError(err)
	}
	keys := strings.Join(change.reload, ",")
	detail := fmt.Sprintf("config reload of %s, from a file with SHA-256 %x", keys, sha256.Sum256(next.source))
	values := changedValues(s.current.Load().source, next.source, change.reload)
	return access.Perform(context.Background(), "ReloadConfig", keys, values, func(ctx context.Context) error {
		if err := access.Record(ctx, s.log, actor, detail); err != nil {
			return err
		}
		if slices.Contains(change.reload, "federation") {
			r.federation.UsePeers(peers)
		}
		r.switchTo(next, keys)
		return nil
	})
}

// switchTo makes the server work with reloaded settings.
func (r *Reloader) switchTo(next *Settings, keys string) {
	s := r.state
	s.current.Store(next)
	s.statusRecords.SetConfig(sharedDigests(next))
	s.settings.profile.SetDefaultTTL(next.profile.DefaultTTL())
	s.authority.Generator.SetLifetimes(next.lifetimes.Root, next.lifetimes.Issuer)
	r.siblings.Declare(next.Siblings != nil)
	r.access.svids.Warn(s.logger)
	if err := r.listeners.writeAddrFile(); err != nil {
		s.logger.Warn("cannot update the address file", "reason", err.Error())
	}
	s.logger.Info("config reloaded", "keys", keys)
}

// reloadOnHangup reloads the config on each SIGHUP until ctx is canceled.
func (r *Reloader) reloadOnHangup(ctx context.Context) error {
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	defer signal.Stop(hup)
	for clock.Await(ctx, hup) {
		_ = r.Reload() // it logs its error
	}
	return nil
}

// problems compares the config file with the running server.
func (r *Reloader) problems() []health.Finding {
	s := r.state
	if s.settings.source == nil {
		return nil
	}
	const subject = "the config file"
	change, err := r.readConfigChange()
	if err != nil {
		return health.Warn("config.invalid", subject, "cannot be used", err.Error())
	}
	reload := strings.Join(change.reload, ", ")
	lasted := awaitsRolloutFor(s.settings)
	if last := r.lastErr.Load(); reload != "" && last != nil && *last != nil {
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
func awaitsRolloutFor(s *Settings) time.Duration {
	_, noConfigMap := os.Lstat(filepath.Join(filepath.Dir(s.file), "..data"))
	info, err := os.Stat(s.file)
	if err != nil || (noConfigMap != nil && !s.Storage.store.Shared()) {
		return math.MaxInt64
	}
	return time.Since(info.ModTime()).Abs()
}
