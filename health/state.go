package health

import (
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/retention/usage"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// State is a snapshot of a CA. Its JSON is part of `chancery status -o json`, which doc.go
// documents.
type State struct {
	Time        time.Time     `json:"time"`
	Running     bool          `json:"running"` // false if the state was read from files
	Started     *time.Time    `json:"started,omitempty"`
	Release     string        `json:"release,omitempty"` // of a running server
	TrustDomain string        `json:"trustDomain"`
	NotReady    string        `json:"notReady,omitempty"` // why nothing can be issued
	WasReady    bool          `json:"wasReady"`           // at any time since startup
	Document    *Document     `json:"document,omitempty"`
	Store       *Store        `json:"store,omitempty"`
	RenewedBy   string        `json:"issuerRenewedBy"`            // one of the RenewedBy constants
	IssuerFiles string        `json:"issuerFilesError,omitempty"` // why the plugged-in files were rejected
	MaxTTL      float64       `json:"leafMaxSeconds"`
	Certs       []Certificate `json:"certificates"`
	Keys        []Key         `json:"keys"`
	Requests    *Requests     `json:"requests,omitempty"`
	AuditLog    *AuditLog     `json:"auditLog,omitempty"`
	IssuanceLog *IssuanceLog  `json:"issuanceLog,omitempty"`
	Storage     *usage.Status `json:"storage,omitempty"`
	CRLs        *CRLs         `json:"crls,omitempty"`
	Rotation    *Rotation     `json:"rotation,omitempty"` // nil if none is in progress
	Clusters    []Cluster     `json:"clusters"`
	JWT         *JWT          `json:"jwt,omitempty"`   // nil if JWT-SVIDs are not in use
	SPIRE       *SPIRE        `json:"spire,omitempty"` // nil if its bundle is not followed
	Kubernetes  Kubernetes    `json:"kubernetes,omitzero"`
	Policies    *Policies     `json:"policies,omitempty"`
	// Federation lists the federated trust domains, and BundleEndpoint serves this CA's bundle to them.
	Federation     []Federated     `json:"federation,omitempty"`
	BundleEndpoint *BundleEndpoint `json:"bundleEndpoint,omitempty"`
	// Retrying lists the current failures of watches and sources that are too recent to be findings.
	Retrying []string `json:"retrying,omitempty"`
	// Capacity has the server's fixed limits, and AgentCapacity those that its agents are near.
	Capacity      []Capacity `json:"capacity,omitempty"`
	AgentCapacity []Capacity `json:"agentCapacity,omitempty"`
	// Reported has the findings and the unknown results of the server's components. Judge and Pending include them.
	Reported []Finding `json:"-"`
}

// TimeOrNil converts a time that this process has read from its clock for use in a State. It returns nil for the zero
// time. It rebases the time, so that its age stays right after a jump of the clock.
func TimeOrNil(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return new(clock.Rebase(t).UTC())
}

// ErrorText returns an error for a State, or "" if it is nil.
func ErrorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// The values of State.RenewedBy.
const (
	RenewedByServer = "server"
	RenewedByImport = "import" // an admin, because the root's key is external
	RenewedByFiles  = "files"  // the tool that writes the plugged-in files
	RenewedByParent = "parent" // the server, from a parent CA
)

// Document is the state of the authority document.
type Document struct {
	Version    uint64     `json:"version"`
	Generation uint64     `json:"generation"`
	Logs       []Log      `json:"logs"`
	Requested  *time.Time `json:"issuerRequested,omitempty"`
	Created    *time.Time `json:"-"` // when the newest authority was added
	// BundleKey is the fingerprint of the key that agents pin; empty if there is none.
	BundleKey      string `json:"bundleKey,omitempty"`
	BundleKeyBytes []byte `json:"-"`                        // that key; empty if the state was read from files
	BundleKeyError string `json:"bundleKeyError,omitempty"` // why it cannot sign
	RecoveryKey    string `json:"recoveryKey,omitempty"`    // its fingerprint; empty if there is none
}

// SetBundleKey records the bundle key that a server uses, which may be empty, and why it cannot sign.
func (d *Document) SetBundleKey(key []byte, failure string) {
	d.BundleKeyBytes = key
	d.BundleKeyError = failure
	if len(key) > 0 {
		d.BundleKey = trust.KeyFingerprint(key)
	}
}

// Log is a log that the document lists.
type Log struct {
	ID      uint32 `json:"id"`
	Key     string `json:"key,omitempty"`
	Replica string `json:"-"` // its owner; set only if the state was read from files
	Dead    bool   `json:"-"`
}

// Store is the state of the store and of the replicas that share it.
type Store struct {
	Kind      string     `json:"kind"`  // "sqlite", "postgres" or "kubernetes"
	Location  string     `json:"place"` // where the store is, for messages
	Replica   string     `json:"replica"`
	Confirmed *time.Time `json:"confirmed,omitempty"` // when it last confirmed that the document is current
	Error     string     `json:"error,omitempty"`     // of the last call
	Changed   *time.Time `json:"changed,omitempty"`   // when this server loaded or wrote the current version
	Leader    string     `json:"driver,omitempty"`    // the leader
	Replicas  []Replica  `json:"replicas"`
	Imported  *time.Time `json:"imported,omitempty"` // when the document was last restored from an export
	By        string     `json:"importedBy,omitempty"`
}

// StoreSQLite is the kind of store that only one server can use.
const StoreSQLite = "sqlite"

// Replica is one of the servers that share a store.
type Replica struct {
	Name         string     `json:"name"`
	LogID        uint32     `json:"logId"`
	LogKey       string     `json:"logKey,omitempty"`
	Own          bool       `json:"own"`
	IsLeader     bool       `json:"drives"`         // it is the leader
	Seen         *time.Time `json:"seen,omitempty"` // by its own clock
	Acknowledged uint64     `json:"acknowledged"`   // the document version that it uses; 0 if unknown
	DeclaredDead *time.Time `json:"declaredDead,omitempty"`
	LogSize      *int64     `json:"logEntries,omitempty"`     // as last reported
	Format       uint32     `json:"documentFormat,omitempty"` // the highest that it reads
	Failure      string     `json:"trouble,omitempty"`        // why its status record is invalid
}

// Kinds of certificates.
const (
	KindRoot         = "root"
	KindIntermediate = "intermediate"
	KindIssuer       = "issuer"
	KindServer       = "server"
)

// Certificate is one of the authorities, or the server's own.
type Certificate struct {
	Kind        string    `json:"kind"`
	ID          string    `json:"id"` // subject key identifier in hex
	State       string    `json:"state"`
	InUse       bool      `json:"inUse"` // part of the active chain
	Subject     string    `json:"subject"`
	NotBefore   time.Time `json:"notBefore"`
	NotAfter    time.Time `json:"notAfter"`
	SecondsLeft int64     `json:"secondsLeft"` // negative after expiry
	ShareLeft   float64   `json:"shareLeft"`   // of its lifetime, from 0 to 1
	DER         []byte    `json:"-"`
	// Tainted is when its key was declared compromised.
	Tainted *time.Time `json:"tainted,omitempty"`
}

// NewCertificate describes a certificate.
func NewCertificate(kind, state string, inUse bool, c *x509.Certificate, now time.Time) Certificate {
	left := c.NotAfter.Sub(now)
	lifetime := usableLifetime(kind, c.NotAfter.Sub(c.NotBefore))
	share := 0.0
	if lifetime > 0 {
		share = min(max(left.Seconds()/lifetime.Seconds(), 0), 1)
	}
	subject := c.Subject.String()
	if len(c.URIs) == 1 {
		subject = c.URIs[0].String()
	}
	return Certificate{
		Kind: kind, ID: pki.ID(c), State: state, InUse: inUse, Subject: subject, NotBefore: c.NotBefore.UTC(),
		NotAfter:    c.NotAfter.UTC(),
		SecondsLeft: int64(left.Seconds()), ShareLeft: share, DER: c.Raw,
	}
}

// usableLifetime estimates the part of a validity period that follows the signing, by subtracting the backdating of
// NotBefore. It does so only for an issuer that lasts under an hour, which would otherwise look nearly expired when it
// is new.
func usableLifetime(kind string, validity time.Duration) time.Duration {
	if kind != KindIssuer || validity >= time.Hour {
		return validity
	}
	return max(validity-ca.DefaultBackdate, validity/10) // a parent may backdate less
}

// Name returns the subject of findings about the certificate.
func (c *Certificate) Name() string {
	if c.Kind == KindServer {
		return "the server's own certificate"
	}
	return c.Kind + " " + c.ID
}

func (c *Certificate) lifetime() time.Duration { return c.NotAfter.Sub(c.NotBefore) }

// Key is an authority's private key.
type Key struct {
	Name        string     `json:"name"`  // "issuer ID" or "root ID"
	Store       string     `json:"store"` // where it is stored
	Checked     *time.Time `json:"checked,omitempty"`
	SignSeconds float64    `json:"signSeconds"`
	Waiting     *time.Time `json:"waitingSince,omitempty"` // for a signature
	Error       string     `json:"error,omitempty"`
	Unknown     string     `json:"unknown,omitempty"` // why it was not checked
}

// Requests counts certificate requests by outcome.
type Requests struct {
	Issued  Count            `json:"issued"`
	Refused Count            `json:"refused"`
	Reasons map[string]Count `json:"refusedByReason"`
}

// Count is the number of events in three periods.
type Count struct {
	Minute uint64 `json:"lastMinute"`
	Hour   uint64 `json:"lastHour"`
	Total  uint64 `json:"sinceStart"`
}

func (c Count) plus(o Count) Count {
	return Count{c.Minute + o.Minute, c.Hour + o.Hour, c.Total + o.Total}
}

// Add counts an outcome: "ok" or the reason of a refusal.
func (r *Requests) Add(outcome string, c Count) {
	if outcome == "ok" {
		r.Issued = r.Issued.plus(c)
		return
	}
	r.Refused = r.Refused.plus(c)
	r.Reasons[outcome] = r.Reasons[outcome].plus(c)
}

// AuditLog is the state of the audit log.
type AuditLog struct {
	Path  string `json:"path"`
	Bytes int64  `json:"bytes"`
	Error string `json:"error,omitempty"`
	Moved bool   `json:"moved,omitempty"`
}

// IssuanceLog is the state of the issuance log.
type IssuanceLog struct {
	Dir             string     `json:"dir"`
	Size            int64      `json:"entries"`
	Covered         int64      `json:"entriesUnderCheckpoint"`
	Checkpoint      *time.Time `json:"checkpoint,omitempty"`
	Sequenced       *time.Time `json:"sequenced,omitempty"` // when all entries were last under a checkpoint
	Error           string     `json:"error,omitempty"`
	CheckpointError string     `json:"checkpointError,omitempty"`
}

// CRLs is the state of revocations and of their delivery to agents.
type CRLs struct {
	Off          []string   `json:"off,omitempty"`   // why there are none
	Stale        []string   `json:"stale,omitempty"` // what they lack
	Error        string     `json:"error,omitempty"` // why the last update failed
	Failing      *time.Time `json:"failingSince,omitempty"`
	NextUpdate   *time.Time `json:"ends,omitempty"` // the earliest next update
	Due          *time.Time `json:"due,omitempty"`  // the same, of the CRLs that their issuer outlives
	Revocations  uint64     `json:"revocations"`
	Certificates uint64     `json:"certificates"` // revoked and not yet expired
	Agents       uint32     `json:"agents"`
	Acknowledged uint32     `json:"agentsUpToDate"`
	Published    *time.Time `json:"published,omitempty"` // when roots and CRLs were last sent
}

// Cluster is a cluster whose tokens are accepted.
type Cluster struct {
	Name     string `json:"name"`
	NotReady string `json:"notReady,omitempty"`
	WasReady bool   `json:"wasReady"` // at any time since startup
	// LacksSigningKey is set if the key set lacks the key of the server's own token, and TokenReview is off.
	LacksSigningKey bool `json:"lacksSigningKey,omitempty"`
}
