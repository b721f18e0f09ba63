// Package docs tests the Markdown pages: their links, the commands that they name, and their shell blocks.
//
// The sh blocks of a page run in order, in one shell, in the state directory of a fresh `chancery dev`. A block whose
// introduction mentions `chancery dev` gets a new server, and runs in an empty directory, as its reader would. An HTML
// comment on a line before a block changes this:
//
//	<!-- not run here: REASON -->                      skips the next block
//	<!-- no block below is run here: REASON -->        skips the rest of the page
//	<!-- run in a new directory -->                    continues without a server, in a directory with server.yaml
//	                                                   and an offline root (root.pem, root.key)
//	<!-- run in a new directory, with config: YAML --> also adds a line to that server.yaml
//	<!-- run with SVIDs of DURATION -->                replaces the new server's 10-second lifetime, or a host's hour
//	<!-- run on a new host -->                         continues in an empty directory, on a simulated host that has
//	                                                   the package's configs and units (testdata/host.sh)
//	<!-- run on an installed host -->                  also runs docs/install/hosts.md there first, up to the
//	                                                   block that has this comment itself
//	<!-- this fails -->                                requires the block's last command to fail
//
// A block with the language "text output" shows what the preceding sh block prints. Its lines must appear in that
// order, apart from numbers, durations and key IDs. A line that ends with " ..." is cut short.
//
// The written pages together have a limit of pages and of words. The pages that most readers follow start in an
// empty directory and have their output checked. The programs of examples/ are built for the page that runs them, or
// taken from the directory $CHANCERY_EXAMPLES. Blocks that run Envoy, grpcurl or Java get those test tools.
//
// The site's search must find the page that answers each of a list of common questions. Diagrams are SVG files.
//
// A test that a reason names as "DIRECTORY: TestName" must exist. Blocks without a language are not run. The
// commands and flags of all these blocks, and of inline code, are checked against the binary.
package docs
