// Package policies owns the group `policy` of a server's config, and what the server does about policies: where their objects are read, what agents
// are told of them, what admins are shown, and what a migration has to know of them.
//
// It refuses to read anything where the config does not ask for it, to tell agents anything before each source was read once (decision D26), and to
// decide what an object means: package policy and those below it do.
package policies
