package join

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/notice"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// DefaultTimeout is how long Join retries servers that are unreachable or busy.
const DefaultTimeout = 30 * time.Second

// ErrEnrolled means that a state directory already has an enrollment.
var ErrEnrolled = errors.New("this machine is already enrolled")

// Options configure Join. Set Token, or else Method with Servers, one of CAPin and ServerRoots, and one of OIDCToken,
// Certificate, Instance and TPM.
type Options struct {
	StateDir string        // empty: DefaultStateDir
	Force    bool          // replace an existing enrollment
	Timeout  time.Duration // 0: DefaultTimeout
	Warn     func(error)   // may be nil

	Token   string   // a printed join token
	Servers []string // HOST:PORT each; they override the token's

	Method      string // name of a method in the server's config
	CAPin       string // fingerprint of the bundle key
	ServerRoots string // PEM file
	OIDCToken   func(context.Context) (string, error)
	Certificate Prover
	Instance    func(context.Context) ([]byte, error) // returns the signed EC2 instance identity document
	TPM         func() (TPM, error)
}

// credentials counts the credentials for a method.
func (o *Options) credentials() int {
	given := []bool{o.OIDCToken != nil, o.Certificate != nil, o.Instance != nil, o.TPM != nil}
	return collect.Count(given, func(set bool) bool { return set })
}

// Prover proves possession of a certificate's key, for one CA and one machine key.
type Prover func(bundleKey, machineKey []byte) (*adminv1.CertificateProof, error)

// joiner is one run of Join.
type joiner struct {
	servers     []string
	pin         string              // may be empty if roots are set
	roots       []*x509.Certificate // may be nil if pin is set
	domain      trust.Domain        // zero if unknown
	generation  uint64              // of the oldest acceptable bundle
	endorsed    bool                // the server must be endorsed, even if it replays a bundle that does not say so
	certificate Prover
	tpm         TPM
	request     *adminv1.EnrollRequest
}

// Join enrolls the machine and writes its state directory. The credential is sent only to a server that has been
// verified. After a failure Join may be called again with the same credential, even if the server had accepted it.
func Join(ctx context.Context, o Options) (*Machine, error) {
	dir := cmp.Or(o.StateDir, DefaultStateDir)
	j, err := o.joiner()
	if err != nil {
		return nil, err
	}
	if m, err := Load(dir); err == nil && !o.Force {
		return nil, fmt.Errorf("%w as %s, in %s; --force replaces the enrollment", ErrEnrolled, m.Name, dir)
	} else if !o.Force && !errors.Is(err, ErrNotEnrolled) {
		return nil, err
	}
	sys.KeepOwner(dir)
	key, err := pendingKey(dir)
	if err != nil {
		return nil, fmt.Errorf("cannot write the state directory; run as its owner, or choose another: %w", err)
	}
	if o.TPM != nil { // before the timeout, because a TPM may be slow to derive its key
		j.tpm, err = o.TPM()
		if err != nil {
			return nil, err
		}
		defer j.tpm.Close()
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(o.Timeout, DefaultTimeout))
	defer cancel()
	r := j.request
	if o.OIDCToken != nil {
		token, err := o.OIDCToken(ctx)
		if err != nil {
			return nil, err
		}
		r.Credential = []byte(token)
	}
	if o.Instance != nil {
		r.Credential, err = o.Instance(ctx)
		if err != nil {
			return nil, err
		}
	}
	r.Key = key.Public().(ed25519.PublicKey)
	r.Signature = ed25519.Sign(key, RequestText(r.Method, r.Credential))
	got, err := j.retry(ctx)
	if err != nil {
		return nil, err
	}
	if j.pin == "" && got.sharedRoot && o.Warn != nil {
		o.Warn(fmt.Errorf("verified the server only by a root that other CAs may share; to rule them out, write the "+
			"output of `chancery machine ca-pin` to %s before you enroll. This machine now trusts the CA with pin %s",
			endorsement.PinFile(o.ServerRoots), trust.KeyFingerprint(got.signed.GetKey())))
	}
	m, err := got.save(dir, key, j.servers)
	if err != nil {
		return nil, fmt.Errorf("the server accepted the machine, but its state was not saved; run the same command "+
			"again: %w", err)
	}
	return m, nil
}

// joiner validates the options, and returns the joiner for them.
func (o *Options) joiner() (j *joiner, err error) {
	j = &joiner{servers: o.Servers, certificate: o.Certificate, request: &adminv1.EnrollRequest{Method: o.Method}}
	switch {
	case o.Token == "" && o.Method == "":
		err = errors.New("no credential: give a join token, or the name of an enrollment method")
	case o.Token != "" && (o.Method+o.CAPin+o.ServerRoots != "" || o.credentials() > 0):
		err = errors.New("a join token cannot be combined with a method, a CA pin, roots or another credential")
	case o.Token != "":
		err = j.useToken(o.Token)
	case o.credentials() != 1:
		err = errors.New("an enrollment method needs exactly one credential")
	case (o.CAPin == "") == (o.ServerRoots == ""):
		err = errors.New("to verify the server, give exactly one of the CA pin (`chancery machine ca-pin`) and a " +
			"file with its roots")
	case o.CAPin != "":
		j.pin, err = endorsement.ParsePin(o.CAPin)
	default:
		j.roots, err = client.RootsFile(o.ServerRoots)()
		if err == nil {
			j.pin, err = endorsement.ReadPin(o.ServerRoots)
			j.endorsed = j.pin != ""
		}
	}
	if err != nil {
		return nil, err
	}
	return j, CheckServers(j.servers)
}

// useToken takes the servers, the pin and the credential from a printed join token.
func (j *joiner) useToken(printed string) error {
	t, err := ParseJoinToken(printed)
	if err != nil {
		return err
	}
	j.domain, err = trust.ParseDomain(t.GetTrustDomain())
	if err != nil {
		return fmt.Errorf("join token: %w", err)
	}
	if len(j.servers) == 0 {
		j.servers = t.GetServers()
	}
	j.pin = hex.EncodeToString(t.GetPin())
	j.generation = t.GetGeneration()
	j.request.Credential = t.GetSecret()
	j.endorsed = t.GetServersEndorsed()
	return nil
}

// maxServers keeps a join token within MaxJoinToken.
const maxServers = 16

// CheckServers validates the addresses at which machines reach the servers.
func CheckServers(servers []string) error {
	if n := len(servers); n == 0 || n > maxServers {
		return fmt.Errorf("%d server addresses were given; expected 1 to %d, each HOST:PORT", n, maxServers)
	}
	for _, s := range servers {
		host, port, err := net.SplitHostPort(s)
		n, portErr := strconv.ParseUint(port, 10, 16)
		if err != nil || portErr != nil || n == 0 || host == "" || len(host) > 253 ||
			net.ParseIP(host).IsUnspecified() {
			return fmt.Errorf("invalid server address %.80q: expected HOST:PORT, such as ca.example.com:8443", s)
		}
	}
	return nil
}

// pendingKey returns the key to enroll. It is stored first, so that a retry after a lost response has the same one.
func pendingKey(dir string) (ed25519.PrivateKey, error) {
	if err := durable.MakeDirs(dir); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, pendingFile)
	seed := make([]byte, ed25519.SeedSize)
	rand.Read(seed)
	err := durable.CreateNew(path, seed, 0o600)
	if errors.Is(err, fs.ErrExist) {
		seed, err = strictjson.Read(path, ed25519.SeedSize)
	}
	if err != nil {
		return nil, err
	}
	if len(seed) != ed25519.SeedSize {
		return nil, fmt.Errorf("%s is damaged; remove it", path)
	}
	return ed25519.NewKeyFromSeed(seed), nil
}

// retry tries the servers in turn until one enrolls the machine or refuses it, or time runs out. It tells the user of
// each server's first transient failure.
func (j *joiner) retry(ctx context.Context) (*enrollment, error) {
	pause := backoff.Backoff{Initial: 200 * time.Millisecond, Max: 3 * time.Second, Jitter: 0.5}
	failed := make([]error, len(j.servers))
	for {
		again := false
		for i, server := range j.servers {
			got, err := j.enroll(ctx, server)
			if _, refused := errors.AsType[*client.Refused](err); err == nil || (refused && !transient(err)) {
				return got, err
			}
			again = again || transient(err)
			first := failed[i] == nil
			cutShort := ctx.Err() != nil
			if first || !cutShort { // an attempt that was cut short would hide the cause
				failed[i] = fmt.Errorf("server %s: %w", server, rpc.Plain(err))
			}
			if first && !cutShort && transient(err) {
				notice.Send(ctx, fmt.Sprintf("Still trying to enroll: %v.", failed[i]))
			}
		}
		if !again {
			return nil, errors.Join(failed...)
		}
		if !clock.Sleep(ctx, pause.Next()) {
			return nil, fmt.Errorf("no server enrolled the machine (%w): %w", ctx.Err(), errors.Join(failed...))
		}
	}
}

// save writes the state directory.
func (e *enrollment) save(dir string, key ed25519.PrivateKey, servers []string) (*Machine, error) {
	got := e.response.GetMachine()
	s := storedMachine{
		Format: machineFormat, Name: got.GetName(), UID: got.GetUid(), ID: got.GetSpiffeId(), Servers: servers,
		Cluster: e.response.GetCluster(), Version: e.response.GetVersion(), Key: key.Seed(),
	}
	if got.GetExpires() != nil {
		s.Expires = got.GetExpires().AsTime()
	}
	m, err := s.machine(dir)
	if err != nil {
		return nil, fmt.Errorf("invalid response: %w", err)
	}
	if err := durable.ReplaceShared(m.RootsFile(), e.bundle.PEM(), 0o644); err != nil {
		return nil, err
	}
	// The agent prefers a pin file to its bundle. The pin file of an earlier enrollment would make it refuse this CA.
	if old, _ := endorsement.ReadPin(m.RootsFile()); old != trust.KeyFingerprint(e.signed.GetKey()) {
		if err := remove(endorsement.PinFile(m.RootsFile())); err != nil {
			return nil, err
		}
	}
	if err := e.pin(m.BundleFile()); err != nil {
		return nil, err
	}
	if err := s.save(dir); err != nil {
		return nil, err
	}
	return m, remove(filepath.Join(dir, pendingFile))
}

// pin writes the bundle to file as the pinned trust state. It first removes the old state, which may be another CA's.
func (e *enrollment) pin(file string) error {
	if err := remove(file); err != nil {
		return err
	}
	pinnedState := client.OpenPinnedTrust(client.PinnedTrustConfig{File: file, Domain: e.bundle.Domain()})
	if _, err := pinnedState.Take(nil, e.signed); err != nil {
		return err
	}
	_, err := os.Stat(file) // a PinnedTrust only logs a failed write
	return err
}

func remove(path string) error { return sys.IgnoreMissing(durable.RemoveFile(path)) }
