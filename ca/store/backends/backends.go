// Package backends validates the config group `state` and opens the store that it names. Only Create makes a new store,
// so a starting server never replaces a missing one.
package backends

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/ca/store/postgres"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/process"
)

// Settings is a validated Config.
type Settings struct {
	config Config
}

// Parse checks a config without opening anything. Its defaults should be set, its paths absolute.
func Parse(c Config) (*Settings, error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	return &Settings{config: c}, nil
}

// Shared reports whether several servers may work on the store.
func (p *Settings) Shared() bool { return p.config.shared() }

// Replica returns this server's name among the replicas that share the store.
func (p *Settings) Replica() string { return p.config.Replica }

// Kind says which kind of store it is: sqlite, postgres or kubernetes, as in the config.
func (p *Settings) Kind() string {
	switch {
	case p.config.Postgres != nil:
		return "postgres"
	case p.config.Kubernetes != nil:
		return "kubernetes"
	}
	return "sqlite"
}

// String describes the store, for messages.
func (p *Settings) String() string {
	switch c := p.config; {
	case c.Postgres != nil:
		return fmt.Sprintf("schema %s of %s", c.Postgres.Schema, withoutPassword(c.Postgres.URL))
	case c.Kubernetes != nil:
		return fmt.Sprintf("Secret %s/%s", c.Kubernetes.Namespace, c.Kubernetes.Name)
	}
	return p.config.SQLite
}

// Another tells the user how to configure a different store.
func (p *Settings) Another() string {
	return map[string]string{
		"sqlite": "set another file in state.sqlite", "postgres": "set another schema in state.postgres",
		"kubernetes": "set another state.kubernetes.name",
	}[p.Kind()]
}

// Beside returns the path of a file in this server's state directory.
func (p *Settings) Beside(name string) string { return filepath.Join(p.config.Dir, name) }

// MarkFile is the high-water mark file, with the highest document version that this server has seen.
func (p *Settings) MarkFile() string { return p.Beside("state.mark") }

// AdminSocket is the path of the admin socket.
func (p *Settings) AdminSocket() string { return p.Beside("admin.sock") }

// Open opens the store; store.ErrMissing if there is none, store.ErrLocked if another process holds it alone.
func (p *Settings) Open(ctx context.Context, logger *slog.Logger) (store.Store, error) {
	return p.open(ctx, logger, false)
}

// Create opens the store, creating it if needed. It writes no document.
func (p *Settings) Create(ctx context.Context, logger *slog.Logger) (store.Store, error) {
	return p.open(ctx, logger, true)
}

func (p *Settings) open(ctx context.Context, logger *slog.Logger, create bool) (store.Store, error) {
	if err := p.checkDir(); err != nil {
		return nil, err
	}
	switch c := p.config; {
	case c.Postgres != nil:
		if st, ok := network.StandIn[store.Store](c.Postgres.URL); ok { // only in a simulated network
			return st, nil
		}
		open := postgres.Open
		if create {
			open = postgres.Create
		}
		st, err := open(ctx, *c.Postgres)
		if err == nil {
			st.LogTo(logger)
		}
		return some(st, err)
	case c.Kubernetes != nil && create:
		return some(kubestore.Create(ctx, *c.Kubernetes, logger))
	case c.Kubernetes != nil:
		return some(kubestore.Open(ctx, *c.Kubernetes, logger))
	case create:
		return some(store.CreateSQLite(ctx, c.SQLite))
	}
	return some(store.OpenSQLite(ctx, p.config.SQLite))
}

// errDir marks an error that concerns state.dir, so that Explain can name the config file.
type errDir struct{ error }

// checkDir ensures that the state directory exists before the store is created or written. The SQLite store checks its
// own directory.
func (p *Settings) checkDir() error {
	dir := p.config.Dir
	if !p.Shared() && dir == filepath.Dir(p.config.SQLite) {
		return nil
	}
	info, err := os.Stat(dir)
	if err == nil && !info.IsDir() {
		err = fmt.Errorf("%s is not a directory", dir)
	}
	if err != nil {
		return errDir{fmt.Errorf(
			"state.dir: %w; it must be a directory that only this server uses, for admin.sock, roots.pem and "+
				"state.mark", err)}
	}
	return nil
}

// some returns a nil interface on error, rather than one that holds a nil pointer.
func some[S store.Store](s S, err error) (store.Store, error) {
	if err != nil {
		return nil, err
	}
	return s, nil
}

// withoutPassword is a database's URL for messages.
func withoutPassword(s string) string {
	u, err := url.Parse(s)
	if err != nil {
		return "a PostgreSQL database"
	}
	u.RawQuery = ""
	return u.Redacted()
}

// Read returns the document without locking the store or needing write access to it.
func (p *Settings) Read(ctx context.Context) (data []byte, version uint64, err error) {
	err = p.WithStore(ctx, func(st store.Document) (err error) {
		data, version, err = st.Load(ctx)
		return err
	})
	return data, version, err
}

// WithStore calls f with the store, for reading, and needs neither its lock nor write access. For SQLite, f gets a
// copy.
func (p *Settings) WithStore(ctx context.Context, f func(store.Document) error) error {
	if !p.Shared() {
		return store.ReadCopy(ctx, p.config.SQLite, func(st *store.SQLite) error { return f(st) })
	}
	st, err := p.openToRead(ctx)
	if err != nil {
		return err
	}
	defer st.Close()
	return f(st)
}

func (p *Settings) openToRead(ctx context.Context) (store.Store, error) {
	if c := p.config.Postgres; c != nil && !network.IsSimulated() {
		return some(postgres.OpenToRead(ctx, *c))
	}
	return p.Open(ctx, slog.New(slog.DiscardHandler))
}

// readOnlyDirectory reports whether SQLite could not create its journal beside the database.
func readOnlyDirectory(err error) bool {
	const code = 1544 // SQLITE_READONLY_DIRECTORY
	var coded interface{ Code() int }
	return errors.As(err, &coded) && coded.Code() == code
}

// Explain adds a remedy to an error from opening the state. file is the config file.
func (p *Settings) Explain(err error, file string) error {
	_, dir := errors.AsType[errDir](err)
	switch {
	case dir:
		return fmt.Errorf("config %s: %w", file, err)
	case errors.Is(err, store.ErrMissing):
		return fmt.Errorf("%w: run `chancery authority init -c %s` once to create a new CA; to restore a lost one, "+
			"see docs/operate/recovery.md", err, process.Quote(file))
	case errors.Is(err, store.ErrLocked):
		return fmt.Errorf("%w (a server or another command); stop it, or set another file in state.sqlite in %s",
			err, file)
	case errors.Is(err, fs.ErrPermission), readOnlyDirectory(err):
		return fmt.Errorf("%w; as root, `chancery doctor -c %s` names the files that have the wrong owner", err,
			process.Quote(file))
	}
	return err
}
