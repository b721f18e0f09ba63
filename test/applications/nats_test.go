package applications

// nats has two servers in a cluster. The server speaks first, and the client's first word is CONNECT.
func nats(r *run) {
	const server = "nats-server --cluster_name shop --cluster nats://0.0.0.0:6222"
	r.serve(r.a, "nats", server, 4222, 6222)
	r.serve(r.b, "nats", server+" --routes nats://a:6222", 4222, 6222)
	const client = "python3 $TESTDATA/nats_client.py "
	r.expect("messages through one server", r.sh(r.client, client+"server server"), "100")
	r.await("messages through both", r.output(r.client, client+"a b"), "100")
}
