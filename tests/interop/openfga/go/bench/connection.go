package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

const (
	initialWindowBytes = 65535
	receiveWindowBytes = 1 << 30
	responseTimeout    = time.Minute
)

// call is a unary gRPC call whose request is already encoded.
type call struct {
	request []byte
	verify  func(response []byte) error
}

type stream struct {
	call
	started  time.Time
	response []byte
}

// connection speaks just enough HTTP/2 for unary gRPC calls, on one goroutine. The gRPC library would use more CPU
// time per check than a fast server does, and the load generator shares its cores with the servers.
type connection struct {
	socket     net.Conn
	reader     *bufio.Reader
	writer     *bufio.Writer
	framer     *http2.Framer
	headers    []hpack.HeaderField
	block      bytes.Buffer
	encoder    *hpack.Encoder
	streams    map[uint32]*stream
	nextID     uint32
	sendWindow int
	latencies  []time.Duration
}

func dial(address, method string) (*connection, error) {
	socket, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	c := &connection{socket: socket, streams: map[uint32]*stream{}, nextID: 1, sendWindow: initialWindowBytes}
	c.reader, c.writer = bufio.NewReaderSize(socket, 1<<16), bufio.NewWriterSize(socket, 1<<16)
	c.framer = http2.NewFramer(c.writer, c.reader)
	c.framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	c.framer.SetReuseFrames()
	c.encoder = hpack.NewEncoder(&c.block)
	c.headers = []hpack.HeaderField{
		{Name: ":method", Value: "POST"},
		{Name: ":scheme", Value: "http"},
		{Name: ":path", Value: method},
		{Name: ":authority", Value: address},
		{Name: "content-type", Value: "application/grpc"},
		{Name: "te", Value: "trailers"},
	}
	_, err = c.writer.WriteString(http2.ClientPreface)
	// One run receives far less than this window, so it is never renewed.
	return c, errors.Join(err,
		c.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: receiveWindowBytes}),
		c.framer.WriteWindowUpdate(0, receiveWindowBytes))
}

// run keeps `inFlight` calls open until `end`, and then waits for their responses.
func (c *connection) run(next func() call, inFlight int, end time.Time) error {
	defer c.socket.Close()
	if err := c.socket.SetDeadline(end.Add(responseTimeout)); err != nil {
		return err
	}
	for pending := next(); ; {
		if c.reader.Buffered() == 0 {
			now := time.Now()
			if len(c.streams) == 0 && !now.Before(end) {
				return nil
			}
			for ; len(c.streams) < inFlight && now.Before(end) && c.sendWindow >= len(pending.request); pending = next() {
				if err := c.send(pending, now); err != nil {
					return err
				}
			}
			if err := c.writer.Flush(); err != nil {
				return err
			}
		}
		if err := c.receive(); err != nil {
			return err
		}
	}
}

func (c *connection) send(call call, now time.Time) error {
	c.block.Reset()
	for _, header := range c.headers {
		if err := c.encoder.WriteField(header); err != nil {
			return err
		}
	}
	id := c.nextID
	c.nextID += 2
	c.sendWindow -= len(call.request)
	c.streams[id] = &stream{call: call, started: now}
	return errors.Join(
		c.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: c.block.Bytes(), EndHeaders: true}),
		c.framer.WriteData(id, true, call.request))
}

func (c *connection) receive() error {
	frame, err := c.framer.ReadFrame()
	if err != nil {
		return err
	}
	id := frame.Header().StreamID
	switch frame := frame.(type) {
	case *http2.DataFrame:
		c.streams[id].response = append(c.streams[id].response, frame.Data()...)
	case *http2.MetaHeadersFrame:
		if frame.StreamEnded() {
			return c.finish(id, frame.Fields)
		}
	case *http2.WindowUpdateFrame:
		if id == 0 {
			c.sendWindow += int(frame.Increment)
		}
	case *http2.SettingsFrame:
		if !frame.IsAck() {
			return c.framer.WriteSettingsAck()
		}
	case *http2.PingFrame:
		if !frame.IsAck() {
			return c.framer.WritePing(true, frame.Data)
		}
	case *http2.RSTStreamFrame:
		if c.streams[id] != nil {
			return fmt.Errorf("the server reset a call: %v", frame.ErrCode)
		}
	case *http2.GoAwayFrame:
		return fmt.Errorf("the server closed the connection: %v", frame.ErrCode)
	}
	return nil
}

func (c *connection) finish(id uint32, trailers []hpack.HeaderField) error {
	stream := c.streams[id]
	delete(c.streams, id)
	c.latencies = append(c.latencies, time.Since(stream.started))
	for _, field := range trailers {
		if field.Name == "grpc-status" && field.Value == "0" && len(stream.response) >= prefixBytes {
			return stream.verify(stream.response[prefixBytes:])
		}
	}
	return fmt.Errorf("a call failed: %v", trailers)
}

// A gRPC message follows a compression flag and its length.
const prefixBytes = 5

func withPrefix(message []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
}
