// Package join is the machine's side of enrollment. Join verifies a server, registers a new key with it, and writes a
// state directory. Load reads that directory, and the Machine then signs the tokens that authenticate its calls.
//
// The package also defines the formats that the server shares: join tokens and machines' tokens.
package join

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// DefaultStateDir is where a machine keeps its enrollment.
const DefaultStateDir = "/var/lib/chancery-agent"

// The files of a state directory. Writing machineFile commits an enrollment.
const (
	machineFile = "machine.json"
	rootsFile   = "machine-roots.pem"
	bundleFile  = "machine-bundle.json"
	pendingFile = "machine-key.pending" // the key of an enrollment whose outcome is not known yet

	machineFormat  = 1
	maxMachineFile = 64 << 10
)

// File returns the file with the enrollment of a state directory.
func File(stateDir string) string { return filepath.Join(stateDir, machineFile) }

// ErrNotEnrolled means that a state directory has no enrollment, or one that has expired.
var ErrNotEnrolled = errors.New("this machine is not enrolled")

// Machine is an enrolled machine. It is safe for concurrent use.
type Machine struct {
	Name    string
	ID      trust.ID     // at enrollment; a migration changes its trust domain
	Domain  trust.Domain // likewise
	Servers []string
	Cluster string    // the clusterid to send
	Expires time.Time // of the enrollment; zero if it lasts until eviction

	dir    string
	key    ed25519.PrivateKey
	claims Claims

	mu     sync.Mutex // guards token and signed
	token  string
	signed time.Time
}

// storedMachine is the format of machineFile.
type storedMachine struct {
	Format  int       `json:"format"`
	Name    string    `json:"name"`
	UID     string    `json:"uid"`
	ID      string    `json:"spiffeId"`
	Servers []string  `json:"servers"`
	Cluster string    `json:"cluster"`
	Version uint64    `json:"version"`
	Expires time.Time `json:"expires,omitzero"`
	Key     []byte    `json:"key"` // Ed25519 seed
}

// Load reads the enrollment in a state directory.
func Load(stateDir string) (*Machine, error) {
	path := File(stateDir)
	data, err := strictjson.Read(path, maxMachineFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %s does not exist; run `chancery join TOKEN`", ErrNotEnrolled, path)
	} else if err != nil {
		return nil, fmt.Errorf("reading the machine's enrollment: %w", err)
	}
	var s storedMachine
	var m *Machine
	if err = strictjson.Kept(data, maxMachineFile, machineFormat, &s, &s.Format); err == nil {
		m, err = s.machine(stateDir)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s is damaged; enroll again with `chancery join TOKEN --force`: %w", path, err)
	case !m.Expires.IsZero() && time.Now().After(m.Expires):
		return nil, fmt.Errorf("%w: its enrollment expired at %s; run `chancery join TOKEN`", ErrNotEnrolled,
			text.Time(m.Expires))
	}
	return m, nil
}

// machine validates the stored form, and converts it to a Machine.
func (s *storedMachine) machine(dir string) (*Machine, error) {
	id, err := trust.ParseID(s.ID)
	if err != nil {
		return nil, err
	}
	if len(s.Key) != ed25519.SeedSize || s.Name == "" || s.UID == "" || s.Cluster == "" || len(s.Servers) == 0 {
		return nil, errors.New("the key, name, UID, cluster or servers are missing")
	}
	return &Machine{
		Name: s.Name, ID: id, Domain: id.Domain(), Servers: s.Servers, Cluster: s.Cluster, Expires: s.Expires,
		dir: dir, key: ed25519.NewKeyFromSeed(s.Key), claims: Claims{Name: s.Name, UID: s.UID, Version: s.Version},
	}, nil
}

func (s *storedMachine) save(dir string) error {
	data, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	return durable.ReplaceShared(File(dir), append(data, '\n'), 0o600)
}

// Token returns a bearer token, for client.Config.Token. It is reused for a minute, so that the server need not verify
// a signature on every call.
func (m *Machine) Token(context.Context) (_ string, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now().Round(0) // the wall clock, which also advances while the machine is suspended
	if m.token == "" || now.Sub(m.signed).Abs() > time.Minute {
		m.token, err = SignToken(m.key, m.claims, now)
		m.signed = now
	}
	return m.token, err
}

// UID identifies this enrollment. A machine that enrolls again under the same name gets another.
func (m *Machine) UID() string { return m.claims.UID }

// RootsFile is the path of the roots at the time of enrollment, for client.RootsFile.
func (m *Machine) RootsFile() string { return filepath.Join(m.dir, rootsFile) }

// BundleFile is the path of the pinned bundle key and the newest bundle, for client.OpenPinnedTrust.
func (m *Machine) BundleFile() string { return filepath.Join(m.dir, bundleFile) }
