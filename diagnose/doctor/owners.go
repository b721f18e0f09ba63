package doctor

import (
	"cmp"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/sys"
)

// maxWrongOwners bounds the files that one search names.
const maxWrongOwners = 20

// serverUser returns the UID that the server appears to run as, or -1 if that is unknown. That is normally the owner of
// the database or the audit log. If root owns that file in another user's state directory, a command that ran as root
// has left it there, so the directory's owner is returned.
func (e *exam) serverUser() int64 {
	user := int64(-1)
	created := cmp.Or(e.settings.State.SQLite, e.settings.AuditLog) // by the server's user
	if info, err := os.Stat(created); err == nil {
		user = int64(ownerOf(info))
	}
	if id, ok := sys.DirectoryOwner(e.settings.State.Dir); ok && user <= 0 {
		return int64(id.UID)
	}
	return user
}

// wrongOwner adds the finding for a file that uid owns instead of the service's user.
func (e *exam) wrongOwner(subject string, uid uint32, user int64) {
	e.found("file.owner", health.Warning, subject, "is owned by %s, but the state by %s",
		userName(uid), userName(uint32(user)))
}

// checkOtherOwners checks the owners of the server's files that the config does not name one by one.
func (e *exam) checkOtherOwners(ctx context.Context, named []file, user int64) {
	if user <= 0 { // a server that runs as root can open any file
		return
	}
	c := e.settings.Config
	s := ownerSearch{exam: e, user: user, seen: map[string]bool{}}
	for _, f := range named {
		s.seen[f.path] = true
	}
	if c.State.SQLite != "" { // SQLite creates files beside the database, so reading its directory is not enough
		dir := filepath.Dir(c.State.SQLite)
		if info, err := os.Stat(dir); err == nil && ownerOf(info) == 0 && info.Mode()&0o022 == 0 {
			s.seen[dir] = true
			e.wrongOwner("directory "+dir, 0, user)
		}
	}
	s.directory(ctx, c.IssuanceLog, "", !e.routine)
	s.directory(ctx, c.Keys.Dir, "", true)
	s.directory(ctx, filepath.Dir(c.AuditLog), filepath.Base(c.AuditLog)+".", false)
	if id, ok := sys.DirectoryOwner(c.State.Dir); ok && int64(id.UID) == user {
		s.directory(ctx, c.State.Dir, "", false)
	}
}

// ownerSearch finds the files that are private to another user than the service's.
type ownerSearch struct {
	*exam
	user  int64
	seen  map[string]bool // paths that need no further finding
	wrong int             // how many files were found
}

// directory checks the entries of dir whose names start with prefix. It follows no symlink below dir. It ignores a
// directory that cannot be listed, because the check of that directory's owner and mode reports it.
func (s *ownerSearch) directory(ctx context.Context, dir, prefix string, recursive bool) {
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		if ctx.Err() != nil || s.wrong > maxWrongOwners {
			return
		}
		if !strings.HasPrefix(entry.Name(), prefix) || entry.Name() == "lost+found" {
			continue
		}
		path := filepath.Join(dir, entry.Name())
		if info, err := entry.Info(); err == nil && !s.seen[path] {
			s.check(path, info)
		}
		if recursive && entry.IsDir() {
			s.directory(ctx, path, "", true)
		}
	}
}

// check reports a file that another user owns and keeps private. A file that others may read is skipped, because the
// files that Chancery creates are private.
func (s *ownerSearch) check(path string, info fs.FileInfo) {
	if int64(ownerOf(info)) == s.user || info.Mode()&0o044 != 0 { // the product's own files are private
		return
	}
	s.seen[path] = true
	s.wrong++
	if s.wrong > maxWrongOwners {
		path += ", like any further files that are not listed,"
	}
	s.wrongOwner("file "+path, ownerOf(info), s.user)
}
