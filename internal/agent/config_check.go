package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/machines/enroll"
	"github.com/chancery-project/chancery/internal/process/cfgsplit"
)

// Check says whether an agent would start with data as its config file. It changes nothing. With textOnly, the config
// is for another host.
func Check(data []byte, file string, textOnly bool) *cfgsplit.Check {
	s := &Settings{file: file}
	if err := cfgsplit.Decode(data, &s.Config); err != nil {
		return &cfgsplit.Check{Err: s.configError(err)}
	}
	c := new(cfgsplit.Check)
	_, err := s.complete()
	own := []string{s.Consumers, s.Bundle}
	if s.Machine != nil { // it has joined, but may never have started
		own = append(own, enroll.File(s.Machine.StateDir))
	}
	if !textOnly {
		c.FindHost(own...)
	}
	if _, unread := errors.AsType[*fs.PathError](err); unread && s.LabelsFile != "" { // the one file that complete reads
		c.Host("labelsFile", func() error { _, err := ReadLabels(s.LabelsFile); return err })
		s.LabelsFile = ""
		s.Labels = map[string]string{}
		_, err = s.complete()
	}
	if err != nil {
		return &cfgsplit.Check{Err: err}
	}
	s.checkListeners(c)
	s.checkOwnFiles(c)
	c.See(cfgsplit.File{Field: "serverRoots", Path: s.ServerRoots}, cfgsplit.File{Field: "tokenFile", Path: s.TokenFile})
	if c.Err != nil {
		c.Err = s.configError(c.Err)
	}
	return c
}

func (s *Settings) checkListeners(c *cfgsplit.Check) {
	c.Host("metrics", func() error { return cfgsplit.CanListen(s.Metrics, true) })
	c.Host("socket", func() error { return cfgsplit.CanServeSocket(s.Socket) })
	if s.Broker != nil {
		c.Host("broker.socket", func() error { return cfgsplit.CanServeSocket(s.Broker.Socket) })
	}
	dir, target := filepath.Split(s.Socket)
	for _, name := range s.SocketAliases {
		c.Host("socketAliases", func() error {
			if have, err := os.Readlink(dir + name); have != target && (err == nil || errors.Is(err, syscall.EINVAL)) {
				return fmt.Errorf("%s exists and is not a link to %s", dir+name, target)
			}
			return nil
		})
	}
}

// checkOwnFiles refuses only a damaged enrollment. An agent creates some directories, and survives some disk faults.
func (s *Settings) checkOwnFiles(c *cfgsplit.Check) {
	c.Host("consumers", func() error { return cfgsplit.Inconclusive(cfgsplit.CanReplace(s.Consumers)) })
	if s.AddrFile != "" {
		c.Host("addrFile", func() error { return cfgsplit.Inconclusive(cfgsplit.CanReplace(s.AddrFile)) })
	}
	if s.Node != nil {
		c.Host("node.stateDir", func() error { return cfgsplit.Inconclusive(cfgsplit.CanMakeDir(s.policyDir())) })
	}
	if s.Cache != nil {
		c.Host("cache.keyFile", func() error {
			_, err := keys.LoadSealer(s.Cache.KeyFile)
			if errors.Is(err, fs.ErrNotExist) {
				err = cfgsplit.CanMakeDir(filepath.Dir(s.Cache.KeyFile))
			}
			return cfgsplit.Inconclusive(err)
		})
	}
	if s.Machine != nil {
		c.Host("machine.stateDir", func() error {
			_, err := enroll.Load(s.Machine.StateDir)
			if errors.Is(err, enroll.ErrNotEnrolled) { // the agent may be started with a join token
				return cfgsplit.Inconclusive(err)
			}
			return err
		})
	}
}
