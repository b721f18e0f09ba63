package health

import (
	"time"

	"github.com/chancery-project/chancery/ca/retention/usage"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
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
