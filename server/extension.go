package server

import (
	"os"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/config"
)

// Extension adds a layer, such as the mesh, to the server. Every function that reads a server's config takes a list of
// them. With an empty list the server is the CA alone.
//
// An extension goes through four steps. The server decodes its keys into an ExtensionConfig, parses that into
// ExtensionSettings, opens those, and calls the functions in Hooks.Serve. At each of the last three, the extension adds
// to a struct that all extensions share: Needs, Hooks and Services. It adds nothing for a part that is not configured.
type Extension interface {
	// NewConfig returns a pointer to an empty struct.
	NewConfig() ExtensionConfig
}

// ExtensionConfig has an extension's top-level keys, as fields with json tags. A change of them needs a restart.
type ExtensionConfig interface {
	// Paths returns the fields that name files. The server makes them absolute.
	Paths() []*string
	// Parse validates the keys. It opens nothing.
	Parse(ParseEnv, *Needs) (ExtensionSettings, error)
}

// ExtensionSettings is a validated ExtensionConfig.
type ExtensionSettings interface {
	// Check predicts the errors of a start that depend on the host.
	Check(*config.Check)
	// InvalidFiles returns the files that the extension would report if the server started now.
	InvalidFiles() []InvalidFile
	// Open creates the extension's components. It runs after the state is open, and before agents can be served.
	Open(OpenEnv, *Hooks) error
}

// ParseEnv has the CA's settings on which those of an extension may depend.
type ParseEnv struct {
	StateDir       string
	Profile        *ca.Profile // of workloads
	Clusters       *clusters.Clusters
	ClusterConfigs []clusters.Config
	NameAtParent   string // this CA's name in its fleet; empty unless it follows a parent
}

// Needs is what the extensions' settings ask of the server and its host.
type Needs struct {
	// Read and Written are files. No written one may have a second use.
	Read, Written []config.File
	// Protected are the files whose owner and mode `doctor` checks.
	Protected []ProtectedFile

	// IssuanceAddresses are where clients get certificates, and WebhookAddresses where API servers call.
	IssuanceAddresses, WebhookAddresses []Address
	// Webhooks is set if anything would fail if an API server rejected the servers' chain.
	Webhooks bool
	// ServerNames are further DNS names of the server's certificate.
	ServerNames []string
	// Profiles are further kinds of certificate that each issuer must be able to sign.
	Profiles []*ca.Profile

	// Naming has the clusters whose objects an extension supplies to secure naming.
	Naming SuppliedNaming
	// FleetPeers names the clusters of the fleet whose servers this one calls.
	FleetPeers []string
	// LinkerdNamespace is where `publishing.linkerd` writes. Default: linkerd.
	LinkerdNamespace string

	// Defaults describes the default of each security setting that a blank key leaves empty, by the end of its path.
	Defaults map[string]string
	// Described has the settings, by top-level key, that commands get from a running server.
	Described map[string]any
	// Unstartable is a mistake in the config that stops a server, but no command that only reads the config.
	Unstartable error
}

// Address is a config key with a TCP address to listen on.
type Address struct{ Key, Value string }

// ProtectedFile is a file or directory that only some users should be able to read or write.
type ProtectedFile struct {
	What, Path string
	MaxMode    os.FileMode // the most permissive mode that causes no finding
	Required   bool        // a server does not start without it
	Own        bool        // it should belong to the server's user
}

// SuppliedNaming describes a source of Services and pods for secure naming. It enables naming without that key.
type SuppliedNaming struct {
	Clusters                     []string
	RootNamespace, ClusterDomain string
}
