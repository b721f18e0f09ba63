package syncwire

// Baseline is the first release that speaks this protocol. It is for messages, and is never compared.
const Baseline = "0.8.0"

// The announcements that every agent sends, although no code here reads them. A server of release Baseline reads them.
// Without them, it would shorten the agent's CRLs, close its ports and make rotations wait for it. In the other
// direction, a server announces SyncUpdate.journals. A client also offers both pseudo-protocols of
// endorsement.RequestProtocols.
const (
	// Reads is the value of SyncRequest.reads, apart from ReadsPodNames.
	Reads = readsMigrationBundles | readsPorts | readsJWT | readsQueries | readsFollowed | readsKeyHistory | readsMeshTLS
	// FullCRLsHeader is a metadata key of Sync, with any value. It stands for SyncUpdate.full_crls and shorter_crls.
	FullCRLsHeader = "chancery-full-crls"

	readsMigrationBundles = 1    // Bundle.kin
	readsPorts            = 2    // the port policies of a set
	readsJWT              = 4    // SyncUpdate.jwt
	readsQueries          = 8    // SyncUpdate.queries
	readsFollowed         = 16   // Bundle.followed_roots
	readsKeyHistory       = 512  // SignedBundle.key_history
	readsMeshTLS          = 1024 // the TLS settings in mesh.Settings, and mesh.Outside.TLSOnly and RegistryOnly
)

// ReadsPodNames is the bit of SyncRequest.reads that subscribes to SyncUpdate.pod_names. A machine's agent omits it.
const ReadsPodNames = 256

// The metadata keys of an agent's calls.
const (
	// MarkHeader carries the agent's DocumentMark. It is sent with an empty value if the agent has none.
	MarkHeader = "chancery-document-mark-bin"
	// PreferSyncedHeader marks a call that a replica should turn away if it is behind, or cut off from the API server.
	// The client decides, because only it knows whether it reaches another.
	PreferSyncedHeader = "chancery-prefer-synced"
)
