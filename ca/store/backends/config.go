package backends

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/ca/store/postgres"
	"github.com/chancery-project/chancery/internal/config"
)

// Config selects the store of the authority document. PostgreSQL and Kubernetes stores are shared by several replicas.
type Config struct {
	// SQLite is a database file, for one server.
	SQLite string `json:"sqlite,omitempty"`
	// Postgres is a PostgreSQL database.
	Postgres *postgres.Config `json:"postgres,omitempty"`
	// Kubernetes is a set of Secrets and a Lease.
	Kubernetes *kubestore.Config `json:"kubernetes,omitempty"`
	// SealingKey is the file (mode 0600) of the key that seals private keys and authenticates the state. Keep it
	// separate from the state and its backups. Required for a shared store, and the same on every server. Default:
	// state.key next to `sqlite`.
	SealingKey string `json:"sealingKey,omitempty"`
	// Replica is this server's unique, stable name (a-z, 0-9, inner - and .). A new name registers itself at startup.
	// Default: the lower-case host name, or "server" with `sqlite`.
	Replica string `json:"replica,omitempty"`
	// Dir is this server's own directory for admin.sock, roots.pem and state.mark (the high-water mark). Write access
	// allows impersonating the server to admins and hiding a rollback. Default: the directory of `sqlite`, or else of
	// `auditLog`.
	Dir string `json:"dir,omitempty"`
	// Format finishes an upgrade without a command: the leader raises the state to this format once every replica reads
	// it. A release that does not read it can then no longer start. It never lowers the format. Only 15 has an
	// effect, because a server migrates an earlier format to 14 when it starts. Default: no change.
	Format int `json:"format,omitempty"`
}

// Paths are the fields that name files.
func (c *Config) Paths() []*string {
	paths := []*string{&c.SQLite, &c.SealingKey, &c.Dir}
	if c.Postgres != nil {
		paths = append(paths, &c.Postgres.PasswordFile)
	}
	if c.Kubernetes != nil {
		paths = append(paths, c.Kubernetes.Paths()...)
	}
	return paths
}

// SetDefaults fills in what is left out. Paths should be absolute.
func (c *Config) SetDefaults(auditLog string) error {
	switch {
	case c.SQLite != "" && !c.shared():
		config.SetDefault(&c.SealingKey, filepath.Join(filepath.Dir(c.SQLite), "state.key"))
		config.SetDefault(&c.Dir, filepath.Dir(c.SQLite))
	case auditLog != "":
		config.SetDefault(&c.Dir, filepath.Dir(auditLog))
	}
	if c.Postgres != nil {
		config.SetDefault(&c.Postgres.Schema, "chancery")
	}
	if c.Kubernetes != nil {
		config.SetDefault(&c.Kubernetes.Name, kubestore.DefaultName)
	}
	switch host, err := os.Hostname(); {
	case !c.shared():
		config.SetDefault(&c.Replica, "server") // the only replica, and container host names change
	case c.Replica == "" && err != nil:
		return fmt.Errorf("state.replica: cannot use the host name as the default (%w); set a name", err)
	default:
		config.SetDefault(&c.Replica, strings.ToLower(host))
	}
	return nil
}

func (c *Config) shared() bool { return c.Postgres != nil || c.Kubernetes != nil }

// check validates the config.
func (c *Config) check() error {
	n := 0
	for _, set := range []bool{c.SQLite != "", c.Postgres != nil, c.Kubernetes != nil} {
		if set {
			n++
		}
	}
	switch {
	case n == 0:
		return errors.New("state: set one of sqlite, postgres and kubernetes; sqlite names a file, such as state.db")
	case n > 1:
		return errors.New("state: more than one of sqlite, postgres and kubernetes is set; set only one")
	case c.SealingKey == "" && c.shared():
		return errors.New(
			"state.sealingKey is missing; set the path of the sealing key, which all servers on this store share " +
				"and which must be kept separate from the store")
	case c.Format < 0 || c.Format > document.NewestFormat:
		return fmt.Errorf("state.format: %d is out of range; this release supports formats up to %d",
			c.Format, document.NewestFormat)
	}
	if err := store.CheckName(c.Replica); err != nil {
		return fmt.Errorf("state.replica: %.80q is not a valid replica name: %w; use one such as server-1",
			c.Replica, err)
	}
	if c.Postgres != nil {
		if err := c.Postgres.Check(); err != nil {
			return fmt.Errorf("state.postgres: %w", err)
		}
	}
	if c.Kubernetes != nil {
		if err := c.Kubernetes.Check(); err != nil {
			return fmt.Errorf("state.kubernetes: %w", err)
		}
	}
	return nil
}
