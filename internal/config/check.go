package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/sys"
)

// Check collects the results of checking whether a service would start with a config. The zero value assumes that the
// service is not installed here, so only the config's text is checked.
type Check struct {
	Err     error // the first reason why the config certainly cannot start
	Skipped []Skipped
	// Warnings are about a config that starts, but does not do what it says.
	Warnings []string

	OnHost    bool // the service is installed here, so a file that is missing for this process is missing for it too
	OtherUser bool // this process has other permissions than the service
}

// Skipped is a part of a config that may or may not work.
type Skipped struct {
	Key    string `json:"key"`
	Reason string `json:"reason"`
}

// FindHost finds out whether the service is installed here, from files that the service creates. If one exists, it sets
// OnHost. It also sets OtherUser if that file has another owner than this process's user.
func (c *Check) FindHost(files ...string) {
	for _, file := range files {
		info, err := os.Stat(file)
		if err != nil || !info.Mode().IsRegular() {
			continue
		}
		c.OnHost = true
		if id, ok := sys.IDOf(info); ok && int(id.UID) != os.Geteuid() {
			c.OtherUser = true
			c.Skip("file permissions", fmt.Errorf("the service runs as %s; run the check as that user",
				strings.TrimPrefix(process.UserName(id.UID), "unix:")))
		}
		return
	}
}

// Refuse records a reason why the config cannot start, unless err is nil or there already is one. err should name the
// config key.
func (c *Check) Refuse(err error) {
	c.Err = cmp.Or(c.Err, err)
}

// Skip records why a key could not be checked, unless the reason is nil.
func (c *Check) Skip(key string, reason error) {
	if reason != nil {
		c.Skipped = append(c.Skipped, Skipped{key, reason.Error()})
	}
}

type inconclusiveError struct{ error }

// Inconclusive marks an error, which may be nil, as one with which the service may still start.
func Inconclusive(err error) error {
	if err == nil {
		return nil
	}
	return inconclusiveError{err}
}

// Host runs a test of a config key that is meaningful only on the service's host, and reports whether it has passed.
// Elsewhere, or if the service might not meet the same error, it records the key as skipped.
func (c *Check) Host(key string, test func() error) bool {
	if !c.OnHost {
		c.Skip(key, errors.New("this user sees none of the service's state at the config's paths"))
		return false
	}
	err := test()
	if c.mayDiffer(err) {
		c.Skip(key, err)
	} else if err != nil {
		c.Refuse(fmt.Errorf("%s: %w", key, err))
	}
	return err == nil
}

// mayDiffer reports whether a starting service might not meet the error that this process has met. For example, the
// service's systemd unit decides which mounts are read-only, and provides credentials and directories under /run.
func (c *Check) mayDiffer(err error) bool {
	_, inconclusive := errors.AsType[inconclusiveError](err)
	file, ofFile := errors.AsType[*fs.PathError](err)
	provided := ofFile && strings.HasPrefix(file.Path, "/run/")
	denied := c.OtherUser && errors.Is(err, fs.ErrPermission)
	return inconclusive || provided || denied || errors.Is(err, syscall.EROFS)
}

// See records as skipped each of the files that this process cannot read. It is for files without which the service
// still starts.
func (c *Check) See(files ...File) {
	for _, f := range files {
		if f.Path != "" {
			c.Skip(f.Field, access(f.Path, sys.Read))
		}
	}
}

func access(path string, mode uint32) error {
	if err := sys.Access(path, mode); err != nil {
		return &fs.PathError{Op: "access", Path: path, Err: err}
	}
	return nil
}

// CanReplace fails if no file can be created at a path.
func CanReplace(path string) error {
	if info, err := os.Lstat(path); err == nil && info.IsDir() {
		return fmt.Errorf("%s is a directory, not a file", path)
	}
	return access(filepath.Dir(path)+"/", sys.Write|sys.Execute)
}

// CanAppend fails if a path is no writable file, and none can be created there.
func CanAppend(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return CanReplace(path)
	} else if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", path)
	}
	return access(path, sys.Read|sys.Write)
}

// CanMakeDir fails if a path is no writable directory, and none can be created there with its parents.
func CanMakeDir(path string) error {
	err := access(path+"/", sys.Write|sys.Execute)
	if parent := filepath.Dir(path); errors.Is(err, fs.ErrNotExist) && parent != path {
		return CanMakeDir(parent)
	}
	return err
}

// CanServeSocket fails if no Unix socket can be created at a path.
func CanServeSocket(path string) error {
	if limit := len(syscall.RawSockaddrUnix{}.Path) - 1; len(path) > limit {
		return fmt.Errorf("the socket's path %s is %d bytes long; the kernel allows %d", path, len(path), limit)
	}
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() != fs.ModeSocket {
		return fmt.Errorf("%s exists and is not a socket", path)
	}
	return CanMakeDir(filepath.Dir(path))
}

// CanListen fails if an address cannot be bound. mayBeOwn is set if the service may already be running, so that an
// address in use proves nothing.
func CanListen(address string, mayBeOwn bool) error {
	l, err := network.Listen("tcp", address)
	switch {
	case err == nil:
		return l.Close()
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("this host cannot listen on %s", address)
	case errors.Is(err, syscall.EADDRINUSE) && mayBeOwn:
		return Inconclusive(fmt.Errorf("%s is in use, which is right if the service is running", address))
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%s is in use by another process", address)
	}
	return Inconclusive(err) // a name may resolve later, and a unit may permit a low port
}
