package syncwire

// KeepsOldRoots begins the reason of a merely delivered consumer whose program is known not to use its newest roots.
const KeepsOldRoots = "keeps its old roots"

// AcknowledgedByProxy is the assurance of a proxy that acknowledges over SDS. Unlike a writer's reload, that shows that
// the roots are in use. Servers up to 0.5.0 read it as Acknowledged.
const AcknowledgedByProxy = Acknowledged + ": over SDS"
