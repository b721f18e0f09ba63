package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/keys/pkcs11"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/trust"
)

// file is a file or folder of a server, and what its mode may be at most.
type file struct {
	what, path string
	most       os.FileMode
	secret     bool // others who read it have a part of the CA
	needed     bool // a server does not start without it
	own        bool // it should belong to the server's user
}

// serverFiles are those that a config names. docs/security.md says what who can read or write each could do.
func (e *exam) serverFiles() []file {
	c := e.settings.Config
	all := []file{
		{what: "config", path: e.config, most: 0o644, needed: true},
		{what: "high-water mark", path: e.settings.Place().Mark(), most: 0o600, own: true},
		{what: "sealing key", path: c.State.SealingKey, most: 0o600, secret: true, own: true},
		{what: "audit log", path: c.AuditLog, most: 0o640, own: true}, // a log shipper may read it, by its group
		{what: "roots", path: e.settings.RootsFile(), most: 0o644},
		{what: "admin socket", path: e.settings.AdminSocket(), most: 0o600},
	}
	if c.State.SQLite != "" {
		for _, end := range []string{"", "-wal", "-shm", ".lock"} {
			all = append(all, file{what: "state", path: c.State.SQLite + end, most: 0o600, own: true})
		}
	}
	if p := c.State.Postgres; p != nil && p.PasswordFile != "" {
		all = append(all, file{what: "password of the state", path: p.PasswordFile, most: 0o600, secret: true, needed: true, own: true})
	}
	if k := c.State.Kubernetes; k != nil && k.Kubeconfig != "" {
		all = append(all, file{what: "kubeconfig of the state", path: k.Kubeconfig, most: 0o640, needed: true})
	}
	if dir := c.IssuanceLog; dir != "" {
		all = append(all,
			file{what: "issuance log", path: dir, most: 0o750, own: true},
			file{what: "key of the issuance log", path: filepath.Join(dir, "log.key"), most: 0o600, secret: true, own: true},
			file{what: "issuance log", path: filepath.Join(dir, issuelog.CheckpointFile), most: 0o640, own: true},
			file{what: "issuance log", path: filepath.Join(dir, issuelog.JournalFiles[0]), most: 0o640, own: true},
			file{what: "issuance log", path: filepath.Join(dir, issuelog.JournalFiles[1]), most: 0o640, own: true})
	}
	if c.Keys.Dir != "" {
		all = append(all, file{what: "key directory", path: c.Keys.Dir, most: 0o700, own: true},
			file{what: "passphrase", path: c.Keys.PassphraseFile, most: 0o600, secret: true, needed: true, own: true})
	}
	for what, path := range c.Parent.Secrets() {
		all = append(all, file{what: what, path: path, most: 0o600, secret: true, own: true})
	}
	if uri, err := pkcs11.ParseURI(c.Keys.PKCS11); err == nil { // else there is none: the config was checked
		module, pin := uri.Files()
		all = append(all, file{what: "PKCS#11 library", path: module, most: 0o755, needed: true},
			file{what: "PIN", path: pin, most: 0o600, secret: true, needed: true, own: true})
	}
	if c.Issuer != nil { // the server takes what a mounted Secret looks like by default, which others can read
		key := filepath.Join(c.Issuer.CACerts, "ca-key.pem")
		if c.Issuer.TLS != "" {
			key = filepath.Join(c.Issuer.TLS, "tls.key")
		}
		all = append(all, file{what: "issuer's key", path: key, most: 0o640, needed: true})
	}
	if p := c.Policy; p != nil {
		for _, path := range p.Files { // files and folders
			all = append(all, file{what: "policies", path: path, most: 0o755, needed: true})
		}
		all = append(all, file{what: "cached JWKS", path: e.settings.PolicyKeys(), most: 0o600, own: true},
			file{what: "last good policies", path: e.settings.PolicyObjects(), most: 0o600, own: true})
		for what, path := range map[string]string{"mesh config": p.MeshConfig, "JWKS server roots": p.JWKS.Roots} {
			if path != "" {
				all = append(all, file{what: what, path: path, most: 0o644, needed: true})
			}
		}
	}
	for _, k := range c.Clusters {
		if k.JWKSFile != "" {
			all = append(all, file{what: "keys of cluster " + k.Name, path: k.JWKSFile, most: 0o644, needed: true})
		}
		if k.Kubeconfig != "" {
			all = append(all, file{what: "kubeconfig of cluster " + k.Name, path: k.Kubeconfig, most: 0o640, needed: true})
		}
	}
	return all
}

// checkFiles looks at modes, owners and rights.
func (e *exam) checkFiles(context.Context) {
	c := e.settings.Config
	user := int64(-1)
	if info, err := os.Stat(e.ownFile()); err == nil {
		user = int64(ownerOf(info))
	}
	for _, f := range e.serverFiles() {
		e.checkFile(f, user)
	}
	folders := map[string]bool{}
	once := func(dir string, user int64) {
		if !folders[dir] {
			folders[dir] = true
			e.checkFolder(dir, user)
		}
	}
	if c.State.SQLite != "" {
		once(filepath.Dir(c.State.SQLite), user)
	}
	once(c.State.Dir, user)
	once(filepath.Dir(c.State.SealingKey), user)
	once(filepath.Dir(e.config), -1) // often an admin's, as are issuer files
	if c.Issuer != nil {
		once(c.Issuer.CACerts+c.Issuer.TLS, -1) // one of which is set
	}
}

// checkFile looks at one; user is who should own it, below 0 if that is not known.
func (e *exam) checkFile(f file, user int64) {
	subject := f.what + " " + f.path
	info, err := os.Stat(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		if f.needed {
			e.found("file.unreadable", checkup.Critical, subject, "does not exist")
		}
		return
	} else if err != nil {
		e.unchecked(subject, err)
		return
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 && f.secret && keys.Private(info) {
		f.own = false // root's, and lent to a group of ours, as Kubernetes mounts Secrets
	} else {
		e.findings = append(e.findings, judgeMode(f, mode)...)
	}
	if f.needed {
		if err := sys.Access(f.path, sys.Read); err != nil && e.isStranger() {
			e.unchecked(subject, err)
		} else if err != nil {
			e.found("file.unreadable", checkup.Critical, subject, "cannot be read by %s: %v", owner(uint32(os.Geteuid())), err)
		}
	}
	if uid := ownerOf(info); f.own && user > 0 && int64(uid) != user { // root may open whatever it likes
		e.found("file.owner", checkup.Warning, subject, "is owned by %s, but the state by %s",
			owner(uid), owner(uint32(user)))
	}
}

// ownFile is a file that the server's user made: the state, or, where that is no file, the audit log.
func (e *exam) ownFile() string {
	if e.settings.State.SQLite != "" {
		return e.settings.State.SQLite
	}
	return e.settings.AuditLog
}

// isStranger reports whether this user is neither root nor the one that the server seems to run as, so that what it may not
// do says nothing of the server.
func (e *exam) isStranger() bool {
	if e.settings == nil { // an agent's
		return false
	}
	info, err := os.Stat(e.ownFile())
	return os.Geteuid() != 0 && (err != nil || ownerOf(info) != uint32(os.Geteuid()))
}

// judgeMode holds a mode to what it may be at most.
func judgeMode(f file, mode os.FileMode) (all []checkup.Finding) {
	subject, too := f.what+" "+f.path, mode&^f.most
	if too&0o044 != 0 {
		severity := checkup.Warning
		if f.secret {
			severity = checkup.Critical
		}
		all = append(all, checkup.Found("file.exposed", severity, subject, "has mode %04o; it should be %04o at most", mode, f.most))
	}
	if too&0o022 != 0 {
		all = append(all, checkup.Found("file.writable", checkup.Warning, subject, "has mode %04o; it should be %04o at most", mode, f.most))
	}
	return all
}

func (e *exam) checkFolder(dir string, user int64) {
	info, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return // what should lie in it is missed already
	} else if err != nil {
		e.unchecked("directory "+dir, err)
		return
	}
	mode := info.Mode().Perm()
	if keys.Lent(info) { // a pod's volume
		mode &^= 0o020
	}
	if disk, _ := sys.DiskOf(dir); mode&0o022 != 0 && !disk.ReadOnly { // Secret volumes are mode 0777, but read-only
		e.found("folder.writable", checkup.Warning, "directory "+dir, "has mode %04o; others can write to it", info.Mode().Perm())
	}
	if uid := ownerOf(info); uid != 0 && user >= 0 && int64(uid) != user {
		e.found("folder.writable", checkup.Warning, "directory "+dir, "is owned by %s, but the state by %s",
			owner(uid), owner(uint32(user)))
	}
}

// ownerOf returns the Unix user that a file belongs to.
func ownerOf(info fs.FileInfo) uint32 {
	id, _ := sys.IDOf(info)
	return id.UID
}

// canWrite returns why this user could not append to a file, or make it. Nothing is opened.
func canWrite(path string) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		dir := filepath.Dir(path)
		if info, err := os.Stat(dir); err != nil {
			return fmt.Errorf("its directory: %w", err)
		} else if !info.IsDir() {
			return fmt.Errorf("%s is not a directory", dir)
		}
		if err := sys.Access(dir, sys.Write|sys.Execute); err != nil {
			return fmt.Errorf("its directory %s is not writable by %s: %w", dir, owner(uint32(os.Geteuid())), err)
		}
		return nil
	case err != nil:
		return err
	case info.IsDir():
		return errors.New("it is a directory, not a file")
	}
	if err := sys.Access(path, sys.Read|sys.Write); err != nil {
		return fmt.Errorf("as %s: %w", owner(uint32(os.Geteuid())), err)
	}
	return nil
}

// changed returns when a file was last written; nil if that cannot be seen.
func changed(path string) *time.Time {
	info, err := os.Stat(path)
	if err != nil {
		return nil
	}
	t := info.ModTime()
	return &t
}

// readSmall reads a regular file of certificates or a token.
func readSmall(path string) ([]byte, error) { return infile.Read(path, trust.MaxPEMBytes) }
