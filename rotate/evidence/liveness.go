package evidence

import "sync"

// Liveness tells the ledger what Kubernetes knows of the consumers' pods and nodes. A consumer that has gone with its
// pod or its node is released before its certificate expires. Its methods are safe for concurrent use.
type Liveness struct {
	changes *changeFlags

	mu      sync.Mutex
	sources livenessSources
}

// livenessSources answers the questions of one pass over the entries. Only terminated is always set.
type livenessSources struct {
	terminated   *terminations
	running      func(Client) (running, known bool) // see WatchPods
	rootsVisible func(Client) bool                  // see WatchRoots
	nodes        Nodes                              // see WatchNodes
}

func newLiveness(changes *changeFlags) *Liveness {
	return &Liveness{changes: changes, sources: livenessSources{terminated: new(terminations)}}
}

// WatchPods sets the function that reports whether a client's pod, and a pod of the identity that it asked for, are
// running. Known is false where pods are not watched. The function must not block.
func (l *Liveness) WatchPods(running func(Client) (running, known bool)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sources.running = running
}

// WatchRoots sets the function that reports whether the roots of a client with FixedRoots can be read from its pod. If
// so, the restarts gate waits for that pod, and the ledger does not. The function must not block.
func (l *Liveness) WatchRoots(shown func(Client) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sources.rootsVisible = shown
}

// WatchNodes lets the ledger release disconnected consumers by their node.
func (l *Liveness) WatchNodes(n Nodes) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sources.nodes = n
}

// PodTerminated releases the consumers in a pod, given as in Client.Pod. The kubelet must have confirmed that all its
// containers exited. An agent in a pod with a hostPath volume is not released, because it may have served other pods.
func (l *Liveness) PodTerminated(pod []byte, hostPath bool) {
	if l.current().terminated.add(PodKey(pod), hostPath) {
		l.changes.touch()
	}
}

func (l *Liveness) current() livenessSources {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sources
}

// isRunning calls the function of WatchPods, if there is one.
func (s *livenessSources) isRunning(c *Client) (running, known bool) {
	if s.running == nil {
		return false, false
	}
	return s.running(*c)
}

// released reports whether a consumer has gone with its pod or its node.
func (s *livenessSources) released(e *entry) bool {
	return !e.agent.connected() && (s.terminated.releases(e) || s.leftWithNode(e))
}

// leftWithNode reports whether its node's state releases a disconnected consumer.
func (s *livenessSources) leftWithNode(e *entry) bool {
	at, known := placementOf(e)
	if s.nodes == nil || !known {
		return false
	}
	revoked := func() bool { return e.agent.origin.NodeAgent && s.nodes.Revoked(at.Cluster, at.Node, e.lastContact()) }
	return s.nodes.GivenUp(at.Cluster, at.Node) || revoked() || s.goneWithNode(e)
}

// goneWithNode reports whether both the consumer's Node and its pod no longer exist. The release is then final, even if
// another Node takes the name.
func (s *livenessSources) goneWithNode(e *entry) bool {
	at, known := placementOf(e)
	identified := at.NodeKey != 0 && (at.PodKey != 0 || at.PodName != "")
	return s.nodes != nil && known && identified && s.nodes.Gone(at)
}
