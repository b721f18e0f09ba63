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
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/adminapi/access"
	"github.com/chancery-project/chancery/internal/health"
	"github.com/chancery-project/chancery/internal/lib/host"
	"github.com/chancery-project/chancery/internal/lib/yamldoc"
	"github.com/chancery-project/chancery/internal/process"
)

// reloadable lists the keys that a reload applies, and takeReloadable copies them. The gates of a rotation rely on
// profile.maxTTL and jwt.ttl, so those change only with a restart.
var reloadable = []string{
	"admins", "viewers", "scopes", "brokers", "federation", "lifetimes.root", "lifetimes.issuer", "profile.defaultTTL",
}

func (c *Config) takeReloadable(from *Config) {
	c.Admins = from.Admins
	c.Viewers = from.Viewers
	c.Scopes = from.Scopes
	c.Brokers = from.Brokers
	c.Federation = from.Federation
	c.Lifetimes = from.Lifetimes
	c.Profile.DefaultTTL = from.Profile.DefaultTTL
}

// current returns the settings from which to read the reloadable keys.
func (s *core) current() *Settings { return cmp.Or(s.reloaded.Load(), s.settings) }

// configChange is the difference between the config file and the running server.
type configChange struct {
	file            *Settings
	reload, restart []string // the keys that differ, by what applies them
}

// readConfigChange reads and validates the config file.
func (s *core) readConfigChange() (change configChange, err error) {
	data, err := process.ReadConfig(s.settings.file)
	unchanged := bytes.Equal(data, s.settings.source) && s.current() == s.settings
	if err != nil || unchanged {
		return change, err
	}
	change.file, err = parseConfig(data, s.settings.file)
	if err != nil {
		return change, err
	}
	if err := change.file.CheckIssuers(s.authority.Names()...); err != nil {
		return change, change.file.configError(err)
	}
	change.file.source = data
	isReloadable := func(key string) bool { return slices.Contains(reloadable, key) }
	change.restart = slices.DeleteFunc(changedKeys(s.settings.source, data), isReloadable)
	change.reload = slices.DeleteFunc(changedKeys(s.current().source, data), func(key string) bool {
		return !isReloadable(key)
	})
	return change, change.checkAddresses()
}

// checkAddresses fails if a restart could not listen, because a new address belongs to another host.
func (c configChange) checkAddresses() error {
	addresses := map[string]string{"listen": c.file.Listen, "metrics": c.file.Metrics, "adminListen": c.file.AdminListen}
	for _, key := range c.restart {
		address, err := netip.ParseAddrPort(addresses[key])
		if err != nil || address.Addr().IsUnspecified() {
			continue
		}
		l, err := host.Listen("tcp", netip.AddrPortFrom(address.Addr(), 0).String())
		if err != nil {
			return c.file.configError(fmt.Errorf("%s: this host cannot listen on %s", key, address.Addr()))
		}
		l.Close()
	}
	return nil
}

// changedKeys returns the sorted paths, such as profile.maxTTL, at which two valid configs differ.
func changedKeys(before, after []byte) []string {
	var trees [2]map[string]any
	for i, data := range [][]byte{before, after} {
		trees[i] = map[string]any{"profile": map[string]any{}, "lifetimes": map[string]any{}} // groups with defaults
		document, _ := yamldoc.One(data)
		_ = json.Unmarshal(document, &trees[i])
	}
	return differences("", trees[0], trees[1])
}

func differences(prefix string, before, after map[string]any) (paths []string) {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		was, wasGroup := before[key].(map[string]any)
		is, isGroup := after[key].(map[string]any)
		if wasGroup && isGroup {
			paths = append(paths, differences(prefix+key+".", was, is)...)
		} else if !reflect.DeepEqual(before[key], after[key]) {
			paths = append(paths, prefix+key)
		}
	}
	return paths
}

// Reload applies the reloadable keys of the config file to a running server: all of them, or none.
func (s *Server) Reload() error {
	s.reloading.Lock()
	defer s.reloading.Unlock()
	err := s.reload()
	s.reloadErr.Store(&err)
	return err
}

func (s *Server) reload() error {
	if s.settings.source == nil {
		return errors.New("the config was not read from a regular file")
	}
	change, err := s.readConfigChange()
	if err != nil {
		return err
	}
	if len(change.restart) > 0 {
		s.logger.Warn("some changes of the config need a restart", "keys", strings.Join(change.restart, ","))
	}
	if len(change.reload) == 0 {
		return nil
	}
	// The new values must also be valid beside the old ones that stay.
	next, err := parseConfig(s.settings.source, s.settings.file, func(c *Config) { c.takeReloadable(&change.file.Config) })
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
	if err := access.Record(s.log, "server "+s.authority.Replica(), detail); err != nil {
		return err
	}
	s.reloaded.Store(next)
	s.board.SetConfig(next.sharedDigests())
	s.settings.profile.SetDefaultTTL(next.profile.DefaultTTL())
	s.authority.SetLifetimes(next.lifetimes.Root, next.lifetimes.Issuer)
	if slices.Contains(change.reload, "federation") {
		s.federation.UsePeers(peers)
	}
	s.access.svids.Warn(s.logger)
	if err := s.writeAddrFile(); err != nil {
		s.logger.Warn("cannot update the address file", "reason", err.Error())
	}
	s.logger.Info("config reloaded", "keys", keys)
	return nil
}

// reloadOnHangup also reopens the audit log, for external log rotation.
func (s *Server) reloadOnHangup(ctx context.Context) error {
	return onHangup(ctx, func() {
		s.log.Reopen()
		s.logger.Info("audit log reopened")
		if err := s.Reload(); err != nil {
			s.logger.Error("cannot reload the config; nothing was changed", "reason", err.Error())
		}
	})
}

// configProblems compares the config file with the running server.
func (s *Server) configProblems() []*health.Result {
	if s.settings.source == nil {
		return nil
	}
	const subject = "the config file"
	change, err := s.readConfigChange()
	if err != nil {
		return health.Bad("config.invalid", subject, "cannot be used", err.Error())
	}
	reload := strings.Join(change.reload, ", ")
	if last := s.reloadErr.Load(); reload != "" && last != nil && *last != nil {
		reload += "; the last reload failed: " + (*last).Error()
	}
	return append(health.Bad("config.unapplied", subject, "has changes that need a reload", reload),
		health.Bad("config.unapplied", subject, "has changes that need a restart", strings.Join(change.restart, ", "))...)
}
