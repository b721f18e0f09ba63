package applications

// memcached has commands that resemble HTTP's methods, and keys that resemble paths.
func memcached(r *run) {
	r.serve(r.a, "memcached", "memcached --user nobody", 11211)
	// Each command is the first line of a connection, whose client then closes its sending side.
	for _, c := range []struct{ command, answer string }{
		{`set cart 0 0 2\r\n42`, "STORED"},
		{`get cart`, "VALUE cart 0 2\n42\nEND"},
		{`set /index.html 0 0 2\r\nhi`, "STORED"},
		{`get /index.html`, "VALUE /index.html 0 2\nhi\nEND"},
		{`delete cart`, "DELETED"},
		{`delete /index.html`, "DELETED"},
	} {
		r.expect(c.command, r.sh(r.client, "printf '"+c.command+`\r\n' | nc.openbsd -N -w 10 server 11211`), c.answer)
	}
}
