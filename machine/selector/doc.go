// Package selector parses the selectors of registrations, and matches them against the process at the other end of a
// Unix socket.
//
// A process matches a set only if it matches every selector. If that cannot be decided, the result is an error: a
// process is never judged by fewer selectors.
//
// # Processes
//
// Only the properties that some registration asks about are inspected. The user is the effective one at the time of the
// connection. Names are looked up on the machine, and an unknown name matches nothing. A change of /etc/passwd or
// /etc/group takes effect at once. A build with cgo may use other sources too, whose changes take up to a minute.
//
// A unit also matches the cgroups below it, and an instance is written as web@1.service. All of a user's own services
// are user@UID.service, whatever they are called.
//
// A path refers to the file that the agent sees at that path. It matches a service with PrivateTmp or ProtectSystem,
// but not a container that has its own file there. A hashed file may have 1 GiB. A process can connect and then execute
// another binary before the agent looks, so neither selector is safe alone.
//
// # Containers
//
// In container-image, the registry defaults to docker.io, and the tag to latest. A container's digest after the tag, as
// Swarm adds it, is ignored, although the engine runs such an image by its digest. A selector of the form
// REPOSITORY@sha256:HEX matches that repository and digest, with any tag or none.
//
// container-owner takes a name or a UID. The rootless engine's socket must be served by a process of that user, and the
// container must run under user@UID.service. A nested container counts as the outer one. An open stream keeps its
// identities when its container is renamed.
//
// Under SELinux, a container needs permission both to write to the socket file and to connect to the agent's process.
// The volume option :z gives only the first. The packages include no policy, so the agent runs as unconfined_service_t.
package selector
