// Package rows stores machines, join tokens, used tokens, evictions and registrations outside the authority document,
// so that the cost of a change does not depend on their number. Each replica has all of them in memory, and reading
// never calls the store.
//
// # Layout
//
// An entry is a row in one of store.MaxShards bounded shards. The document has the SHA-256 digest of each shard, and
// the recent changes, which are called pending. A shard is what the store has, with the pending changes applied. New
// rows go to the same shard until it is full, so that a batch of them costs one write.
//
// A change is one compare-and-swap of the document, which adds pending changes and updates digests. Now and then the
// leader flushes: it writes the shards that have pending changes, and then removes those from the document.
//
// # Safety
//
// The document's compare-and-swap is the only commit point. A change of any number of entries is therefore atomic, also
// through a crash, and changes are serialized across replicas, which makes a token single-use.
//
// A replica adopts a document only together with rows that match its digests. A row that was forged, deleted, replayed
// or is older changes a digest, so rows have the document's authentication and its protection against rollback:
// high-water marks, acknowledgments and the versions that agents carry cover both. Digests need no key, so a new
// sealing key rewrites no row.
//
// A flush writes only committed changes, and applying a pending change twice is harmless, so it can stop anywhere. It
// reads a shard's stamp, then confirms that its document is the newest, and then writes if the stamp is unchanged. A
// paused writer thus cannot replace a shard with an older one: any write since it read the stamp makes it fail, and any
// earlier write was of a document no newer than its own. A pending change is removed only after a write of a version
// that includes it. A reader whose shard is newer than its document sees a mismatch, and tries the newer document.
//
// A restore writes to shards that the stored document does not list, in the same order as a flush, and then replaces
// the document.
//
// # Inline entries
//
// A few entries stay in the document's own maps, so that a small CA needs neither tables nor permissions for rows. Once
// there are more and the store can hold them, one change of the document turns them all into pending changes. No entry
// is ever in both places.
package rows
