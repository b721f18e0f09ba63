package syncwire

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
