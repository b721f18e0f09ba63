package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/keys/pkcs11"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/trust"
)

// file is a file or directory to check.
type file struct {
	what, path string
	maxMode    os.FileMode // the most permissive mode that causes no finding
	secret     bool        // reading it compromises a part of the CA
	required   bool        // a server does not start without it
	own        bool        // it should belong to the server's user
}

// serverFiles returns the files that the config names. The comment of package server says what access to each
// allows.
func (e *exam) serverFiles() []file {
	c := e.settings.Config
	all := []file{
		{what: "config", path: e.config, maxMode: 0o644, required: true},
		{what: "high-water mark", path: e.settings.Storage.Store().MarkFile(), maxMode: 0o600, own: true},
		{what: "sealing key", path: c.State.SealingKey, maxMode: 0o600, secret: true, own: true},
		{what: "audit log", path: c.AuditLog, maxMode: 0o640, own: true}, // a log shipper may read it through the group
		{what: "roots", path: e.settings.Storage.RootsFile(), maxMode: 0o644},
		{what: "admin socket", path: e.settings.Storage.AdminSocket(), maxMode: 0o600},
	}
	if c.State.SQLite != "" {
		for _, suffix := range []string{"", "-wal", "-shm", ".lock"} {
			all = append(all, file{what: "state", path: c.State.SQLite + suffix, maxMode: 0o600, own: true})
		}
	}
	if p := c.State.Postgres; p != nil && p.PasswordFile != "" {
		all = append(all, file{what: "password of the state", path: p.PasswordFile, maxMode: 0o600, secret: true,
			required: true, own: true})
	}
	if k := c.State.Kubernetes; k != nil && k.Kubeconfig != "" {
		all = append(all, file{what: "kubeconfig of the state", path: k.Kubeconfig, maxMode: 0o640, required: true})
	}
	if dir := c.IssuanceLog; dir != "" {
		all = append(all,
			file{what: "issuance log", path: dir, maxMode: 0o750, own: true},
			file{what: "key of the issuance log", path: filepath.Join(dir, "log.key"), maxMode: 0o600, secret: true,
				own: true},
			file{what: "issuance log", path: filepath.Join(dir, issuelog.CheckpointFile), maxMode: 0o640, own: true},
			file{what: "issuance log", path: filepath.Join(dir, issuelog.JournalFiles[0]), maxMode: 0o640, own: true},
			file{what: "issuance log", path: filepath.Join(dir, issuelog.JournalFiles[1]), maxMode: 0o640, own: true})
	}
	if c.Keys.Dir != "" {
		all = append(all, file{what: "key directory", path: c.Keys.Dir, maxMode: 0o700, own: true},
			file{what: "passphrase", path: c.Keys.PassphraseFile, maxMode: 0o600, secret: true, required: true,
				own: true})
	}
	if c.Parent != nil {
		for what, path := range c.Parent.Secrets() {
			all = append(all, file{what: what, path: path, maxMode: 0o600, secret: true, own: true})
		}
	}
	// the config is valid, so an error means that none is set
	if uri, err := pkcs11.ParseURI(c.Keys.PKCS11); err == nil {
		module, pin := uri.Files()
		all = append(all, file{what: "PKCS#11 library", path: module, maxMode: 0o755, required: true},
			file{what: "PIN", path: pin, maxMode: 0o600, secret: true, required: true, own: true})
	}
	if c.Issuer != nil { // not marked secret: the server accepts a mounted Secret's default mode
		key := plugged.CACerts.KeyFile(c.Issuer.CACerts)
		if c.Issuer.TLS != "" {
			key = plugged.TLS.KeyFile(c.Issuer.TLS)
		}
		// The issuer's key file is required only while the server has not saved a copy. The check of the issuer files
		// says whether a saved key is enough.
		_, savedErr := os.Stat(e.settings.Storage.SavedKeys())
		all = append(all, file{what: "issuer's key", path: key, maxMode: 0o640, required: savedErr != nil},
			file{what: "saved issuer key", path: e.settings.Storage.SavedKeys(), maxMode: 0o600, own: true})
	}
	for _, f := range e.settings.Needs.Protected {
		all = append(all, file{what: f.What, path: f.Path, maxMode: f.MaxMode, required: f.Required, own: f.Own})
	}
	for _, k := range c.Clusters {
		if k.JWKSFile != "" {
			all = append(all, file{what: "keys of cluster " + k.Name, path: k.JWKSFile, maxMode: 0o644, required: true})
		}
		if k.Kubeconfig != "" {
			all = append(all, file{what: "kubeconfig of cluster " + k.Name, path: k.Kubeconfig, maxMode: 0o640,
				required: true})
		}
	}
	return all
}

// checkFiles checks modes, owners and permissions.
func (e *exam) checkFiles(ctx context.Context) {
	c := e.settings.Config
	user := e.serverUser()
	named := e.serverFiles()
	for _, f := range named {
		e.checkFile(f, user)
	}
	e.checkOptionalFiles()
	e.checkOtherOwners(ctx, named, user)
	seen := map[string]bool{}
	once := func(dir string, user int64) {
		if !seen[dir] {
			seen[dir] = true
			e.checkDirectory(dir, user)
		}
	}
	if c.State.SQLite != "" {
		once(filepath.Dir(c.State.SQLite), user)
	}
	once(c.State.Dir, user)
	once(filepath.Dir(c.State.SealingKey), user)
	once(filepath.Dir(e.config), -1) // often owned by an admin, like the issuer files
	if c.Issuer != nil {
		once(c.Issuer.CACerts+c.Issuer.TLS, -1) // exactly one is set
	}
}

// checkOptionalFiles reads the files of optional features as a server does, unless the server has reported them itself.
func (e *exam) checkOptionalFiles() {
	invalid, err := e.settings.InvalidFiles()
	if err != nil {
		e.unchecked("files of machines.methods", err)
	}
	for _, f := range invalid {
		switch {
		case e.has("file.invalid", f.Subject):
		case errors.Is(f.Err, fs.ErrPermission) && e.isOtherUser():
			e.unchecked(f.Subject, f.Err)
		default:
			e.found("file.invalid", health.Warning, f.Subject, "%s: %v", f.Effect, f.Err)
		}
	}
}

// checkFile checks one file. user is its expected owner, or negative if that is unknown.
func (e *exam) checkFile(f file, user int64) {
	subject := f.what + " " + f.path
	// A running server reports some of these files itself, and knows what their loss means while it runs.
	f.required = f.required && !e.has("file.unreadable", subject)
	info, err := os.Stat(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		if f.required {
			e.found("file.unreadable", health.Critical, subject, "does not exist")
		}
		return
	} else if err != nil {
		e.unchecked(subject, err)
		return
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 && f.secret && keys.Private(info) {
		f.own = false // owned by root and readable by our group, as Kubernetes mounts Secrets
	} else {
		e.findings = append(e.findings, judgeMode(f, mode)...)
	}
	if f.required {
		if err := sys.Access(f.path, sys.Read); err != nil && e.isOtherUser() {
			e.unchecked(subject, err)
		} else if err != nil {
			e.found("file.unreadable", health.Critical, subject, "cannot be read by %s: %v",
				userName(uint32(os.Geteuid())), err)
		}
	}
	if uid := ownerOf(info); f.own && user > 0 && int64(uid) != user { // a server that runs as root can open any file
		e.wrongOwner(subject, uid, user)
	}
}

// isOtherUser reports whether this process runs as neither root nor the server's apparent user. Its permission errors
// then say nothing about the server.
func (e *exam) isOtherUser() bool {
	if e.settings == nil { // an agent is being checked
		return false
	}
	return os.Geteuid() != 0 && e.serverUser() != int64(os.Geteuid())
}

// judgeMode reports a mode that is more permissive than the file allows.
func judgeMode(f file, mode os.FileMode) (all []health.Finding) {
	subject := f.what + " " + f.path
	excess := mode &^ f.maxMode
	if excess&0o044 != 0 {
		severity := health.Warning
		if f.secret {
			severity = health.Critical
		}
		all = append(all, health.Found("file.exposed", severity, subject, "has mode %04o; it should be %04o at most",
			mode, f.maxMode))
	}
	if excess&0o022 != 0 {
		all = append(all, health.Found("file.writable", health.Warning, subject,
			"has mode %04o; it should be %04o at most", mode, f.maxMode))
	}
	return all
}

// checkDirectory reports a directory that other users can write to or own. user is its expected owner, or negative if
// that is unknown. Root may own any directory.
func (e *exam) checkDirectory(dir string, user int64) {
	info, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return // its missing files are reported already
	} else if err != nil {
		e.unchecked("directory "+dir, err)
		return
	}
	mode := info.Mode().Perm()
	if keys.Lent(info) { // a pod's volume, which is writable by the pod's group
		mode &^= 0o020
	}
	if disk, _ := sys.DiskOf(dir); mode&0o022 != 0 && !disk.ReadOnly { // Secret volumes are mode 0777, but read-only
		e.found("folder.writable", health.Warning, "directory "+dir, "has mode %04o; others can write to it",
			info.Mode().Perm())
	}
	if uid := ownerOf(info); uid != 0 && user >= 0 && int64(uid) != user {
		e.found("folder.writable", health.Warning, "directory "+dir, "is owned by %s, but the state by %s",
			userName(uid), userName(uint32(user)))
	}
}

// ownerOf returns the UID of a file.
func ownerOf(info fs.FileInfo) uint32 {
	id, _ := sys.IDOf(info)
	return id.UID
}

// canWrite returns an error if this user cannot append to or create a file. It does not open the file.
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
			return fmt.Errorf("its directory %s is not writable by %s: %w", dir, userName(uint32(os.Geteuid())), err)
		}
		return nil
	case err != nil:
		return err
	case info.IsDir():
		return errors.New("it is a directory, not a file")
	}
	if err := sys.Access(path, sys.Read|sys.Write); err != nil {
		return fmt.Errorf("as %s: %w", userName(uint32(os.Geteuid())), err)
	}
	return nil
}

// modTime returns a file's modification time, or nil if it is unknown.
func modTime(path string) *time.Time {
	info, err := os.Stat(path)
	if err != nil {
		return nil
	}
	return new(info.ModTime())
}

// readSmall reads a regular file of certificates or a token.
func readSmall(path string) ([]byte, error) { return infile.Read(path, trust.MaxPEMBytes) }

// isPodsOwnVolume reports whether a directory is an emptyDir in memory. Kubernetes makes it writable for all, but only
// the containers of one pod can reach it.
func isPodsOwnVolume(dir string) bool {
	own, err := sys.DiskOf(dir)
	above, errAbove := sys.DiskOf(filepath.Dir(dir))
	isMount := err == nil && errAbove == nil && own.Device != above.Device
	return os.Getenv("KUBERNETES_SERVICE_HOST") != "" && isMount && own.InMemory
}
