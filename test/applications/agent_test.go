package applications

// excludedNetwork is outside the mesh, and all pods exclude it from capture.
const excludedNetwork = "10.88.1.0/24"

// agentDown stops the agent of a pod, which then calls a known address and new ones.
func agentDown(r *run) {
	caller := r.addPod(r, "caller", "caller", 31)
	r.startProxies(r, caller)
	const outside, excluded = "10.88.0.1", "10.88.1.1"
	r.node.IP(r, "address add "+outside+" dev lo", "address add "+excluded+" dev lo")
	for _, p := range []*pod{r.a, r.b, r.node} {
		r.serve(p, "memcached", "memcached --user nobody --port 7003", 7003)
	}
	call := func(host string) string { return `printf 'mn\r\nquit\r\n' | nc.openbsd -w 40 ` + host + " 7003" }
	r.expect("a Service", r.sh(caller, call("server")), "MN")

	if r.proxies {
		caller.agent.Kill()
	}
	r.expect("that Service, without the agent", r.sh(caller, call("server")), "MN")
	r.differs(needsAgent, "a new pod and a new outside host",
		r.sh(caller, call("b")+" & "+call(outside)+" & wait"), "MN\nMN", "")
	r.expect("a new host in an excluded network", r.sh(caller, call(excluded)), "MN")

	if r.proxies {
		r.startAgent(r, caller)
	}
	r.await("the pod, with the agent back", r.output(caller, call("b")), "MN")
	r.await("the outside host, with the agent back", r.output(caller, call(outside)), "MN")
}
