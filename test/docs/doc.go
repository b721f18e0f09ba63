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
//	<!-- run with SVIDs of DURATION -->                replaces the new server's 10-second lifetime
//
// A block with the language "text output" shows what the preceding sh block prints. Its lines must appear in that
// order, apart from numbers and key IDs.
//
// A test that a reason names as "DIRECTORY: TestName" must exist. Blocks without a language are not run. The
// commands and flags of all these blocks, and of inline code, are checked against the binary.
package docs
