package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/machine/join"
)

// Check says whether an agent would start with data as its config file. It changes nothing. With textOnly, the config
// is for another host, so this host's files and ports are not examined.
func Check(data []byte, file string, textOnly bool, extensions []Extension) *config.Check {
	s := &Settings{Config: *NewConfig(extensions), file: file}
	if err := config.Decode(data, &s.Config); err != nil {
		return &config.Check{Err: s.configError(err)}
	}
	c := new(config.Check)
	_, err := s.complete()
	own := []string{s.Consumers, s.Bundle}
	if s.Machine != nil { // it has joined, but may never have started
		own = append(own, join.File(s.Machine.StateDir))
	}
	if !textOnly {
		c.FindHost(own...)
	}
	// Only extensions read files in complete. Such a failure concerns the host, so the rest of the config is checked
	// again without the file.
	for _, x := range s.Extensions {
		if _, unread := errors.AsType[*fs.PathError](err); unread && x.SkipUnreadable(c) {
			_, err = s.complete()
		}
	}
	if err != nil {
		return &config.Check{Err: err}
	}
	checkListeners(c, s)
	checkOwnFiles(c, s)
	c.See(config.File{Field: "serverRoots", Path: s.ServerRoots}, config.File{Field: "tokenFile", Path: s.TokenFile})
	if c.Err != nil {
		c.Err = s.configError(c.Err)
	}
	return c
}

// checkListeners checks that the metrics address, the sockets and their aliases are available.
func checkListeners(c *config.Check, s *Settings) {
	c.Host("metrics", func() error { return config.CanListen(s.Metrics, true) })
	c.Host("socket", func() error { return config.CanServeSocket(s.Socket) })
	if s.Broker != nil {
		c.Host("broker.socket", func() error { return config.CanServeSocket(s.Broker.Socket) })
	}
	dir, target := filepath.Split(s.Socket)
	for _, name := range s.SocketAliases {
		c.Host("socketAliases", func() error {
			// EINVAL means that the file exists and is not a link.
			if have, err := os.Readlink(dir + name); have != target && (err == nil || errors.Is(err, syscall.EINVAL)) {
				return fmt.Errorf("%s exists and is not a link to %s", dir+name, target)
			}
			return nil
		})
	}
}

// checkOwnFiles checks the files that the agent writes. Only a damaged enrollment fails the check. Other problems are
// inconclusive, because an agent creates some directories, and survives some disk faults.
func checkOwnFiles(c *config.Check, s *Settings) {
	c.Host("consumers", func() error { return config.Inconclusive(config.CanReplace(s.Consumers)) })
	if s.AddrFile != "" {
		c.Host("addrFile", func() error { return config.Inconclusive(config.CanReplace(s.AddrFile)) })
	}
	if s.Node != nil {
		for _, dir := range stateDirs(s.Node, s.uses) {
			c.Host("node.stateDir", func() error { return config.Inconclusive(config.CanMakeDir(dir)) })
		}
	}
	if s.Cache != nil {
		c.Host("cache.keyFile", func() error {
			_, err := keys.LoadSealer(s.Cache.KeyFile)
			if errors.Is(err, fs.ErrNotExist) {
				err = config.CanMakeDir(filepath.Dir(s.Cache.KeyFile))
			}
			return config.Inconclusive(err)
		})
	}
	if s.Machine != nil {
		c.Host("machine.stateDir", func() error {
			_, err := join.Load(s.Machine.StateDir)
			if errors.Is(err, join.ErrNotEnrolled) { // the agent may be started with a join token
				return config.Inconclusive(err)
			}
			return err
		})
	}
}
