package syncwire

// KeepsOldRoots begins the reason of a merely delivered consumer whose program is known not to use its newest roots.
const KeepsOldRoots = "keeps its old roots"
