package tlsprobe

import (
	"bufio"
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
)

var (
	errNoTLS    = errors.New("the server does not offer TLS")
	errNotMySQL = errors.New("the server's protocol is not MySQL's")
)

// greeted is a connection whose server may speak first. It skips the line that NATS sends before its handshake.
type greeted struct {
	net.Conn
	reader  *bufio.Reader
	started bool
	mysql   bool // the server has greeted like MySQL, whatever the probe's protocol
}

// Read inspects the server's first bytes on the first call, and then reads as usual.
func (g *greeted) Read(p []byte) (int, error) {
	if !g.started {
		g.started = true
		if _, err := g.reader.Peek(1); err != nil {
			return 0, err
		}
		start, _ := g.reader.Peek(g.reader.Buffered())
		g.mysql = len(start) > 4 && string(start[2:5]) == "\x00\x00\x0a" // a short first packet, of version 10
		for more := start[0] == 'I'; more; {                             // "INFO {...}"; no TLS record begins like that
			_, more, _ = g.reader.ReadLine()
		}
	}
	return g.reader.Read(p)
}

// startTLS takes a connection to where its TLS handshake begins.
func startTLS(protocol string, conn io.ReadWriter) error {
	switch protocol {
	case Postgres:
		return startPostgres(conn)
	case MySQL:
		return startMySQL(conn)
	}
	return nil
}

// startPostgres sends SSLRequest: its length, and a code in place of the protocol version.
func startPostgres(conn io.ReadWriter) error {
	const length, code = 8, 1234<<16 | 5679
	if _, err := conn.Write(binary.BigEndian.AppendUint64(nil, length<<32|code)); err != nil {
		return err
	}
	var answer [1]byte
	if _, err := io.ReadFull(conn, answer[:]); err != nil {
		return err
	}
	if answer[0] != 'S' {
		return errNoTLS
	}
	return nil
}

const mysqlSSL = 0x0800 // a capability

// readMySQL reads a packet, which begins with three bytes of length and a sequence number.
func readMySQL(conn io.Reader) (payload []byte, sequence byte, err error) {
	const maxLength = 1 << 10
	var header [4]byte
	if _, err := io.ReadFull(conn, header[:]); err != nil {
		return nil, 0, err
	}
	length := binary.LittleEndian.Uint32(header[:]) & 0xffffff
	if length == 0 || length > maxLength {
		return nil, 0, errNotMySQL
	}
	payload = make([]byte, length)
	_, err = io.ReadFull(conn, payload)
	return payload, header[3], err
}

// mysqlRequest returns an SSLRequest packet if rest is empty. With the user and the other fields of a login in rest, it
// is a HandshakeResponse.
func mysqlRequest(sequence byte, rest string) []byte {
	const (
		longPassword, protocol41, secureConnect, plugins = 0x0001, 0x0200, 0x8000, 0x80000
		length, maxPacket, utf8                          = 32, 1 << 24, 33
	)
	request := append([]byte{byte(length + len(rest)), 0, 0, sequence}, make([]byte, length)...)
	binary.LittleEndian.PutUint32(request[4:], longPassword|protocol41|mysqlSSL|secureConnect|plugins)
	binary.LittleEndian.PutUint32(request[8:], maxPacket)
	request[12] = utf8
	return append(request, rest...)
}

// startMySQL reads the server's greeting and answers with SSLRequest.
func startMySQL(conn io.ReadWriter) error {
	const (
		version, failure   = 10, 0xff
		beforeCapabilities = 4 + 8 + 1 // connection ID, first part of the challenge, filler
	)
	greeting, _, err := readMySQL(conn)
	if err != nil {
		return err
	}
	if greeting[0] == failure && len(greeting) >= 3 {
		return fmt.Errorf("the server refuses this host with error %d: %.150q",
			binary.LittleEndian.Uint16(greeting[1:]), greeting[3:])
	}
	_, rest, _ := bytes.Cut(greeting, []byte{0}) // the server's version
	if greeting[0] != version || len(rest) < beforeCapabilities+2 {
		return errNotMySQL
	}
	if binary.LittleEndian.Uint16(rest[beforeCapabilities:])&mysqlSSL == 0 {
		return errNoTLS
	}
	_, err = conn.Write(mysqlRequest(1, ""))
	return err
}

// finishMySQL names a user that does not exist, without a password. The server denies that, but does not count it
// against the address as it does an abandoned handshake. Any answer shows that it has accepted the certificate.
func finishMySQL(conn io.ReadWriter) error {
	const switchPlugin = 0xfe
	conn.Write(mysqlRequest(2, "chancery-probe\x00\x00mysql_native_password\x00")) // the read has any error
	answer, sequence, err := readMySQL(conn)
	if err == nil && answer[0] == switchPlugin {
		var password []byte
		// A response of any other length would count against the address.
		if bytes.HasPrefix(answer[1:], []byte("client_ed25519")) {
			password = make([]byte, ed25519.SignatureSize)
		}
		conn.Write(append([]byte{byte(len(password)), 0, 0, sequence + 1}, password...))
		readMySQL(conn)
	}
	return err
}
