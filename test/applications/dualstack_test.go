package applications

import "fmt"

// dualStack has a name with addresses of both families. curl tries IPv6 first.
func dualStack(r *run) {
	r.file("index.html", "hello")
	r.serve(r.a, "ipv4", "python3 -m http.server --bind 0.0.0.0 7001", 7001)
	r.serve(r.a, "both", "python3 -m http.server --bind :: 7002", 7002)
	get := func(port int, addresses string) string {
		return r.sh(r.client, fmt.Sprintf("curl -fsS -m 20 --resolve 'web:%d:%s' web:%[1]d", port, addresses))
	}
	both := fmt.Sprintf("[%s],%s", r.a.ipv6, r.a.ip)
	r.differs(noFallback, "the server listens only on IPv4", get(7001, both), "hello", failed)
	r.expect("the name has only that family", get(7001, r.a.ip), "hello")
	r.expect("the server listens on both", get(7002, both), "hello")
	r.expect("over IPv6", get(7002, "["+r.a.ipv6+"]"), "hello")
}
