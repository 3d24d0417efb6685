// Package snapshot saves what a member holds when it leaves, and restores it in the next process.
//
// An entry may be restored only if its key was not written since. Any process that has run since
// may have ordered such a write. So the entries stay on disk until the member has the logs of all
// of them:
//
//   - Each process remembers whom it has met. A snapshot has that list and the process's log.
//   - The next process of the member answers for the one before, from its snapshot.
//   - A member needs an answer for each process on its own list, and for each one that those have
//     met since. If one has crashed, nobody answers for it, and nothing is restored.
//
// From the answers on, writes reach the member as usual. So it stores the entries like those that
// another member hands over. A file is removed when it is opened, so no later process finds it.
//
//	snapshot.go  a process's start and end
//	file.go      the format
//	history.go   what a process answers
//	restore.go   how a group is restored, and which Gets wait for that
package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// FileName is the name of a snapshot in its directory.
const FileName = "p2pcache.snapshot"

// Config is what a Node needs of its member. The first fields are those of node.Config.
type Config struct {
	Dir, Cluster         string
	MaxAge, DrainTimeout time.Duration

	Context context.Context   // ends when the member is closed
	Go      func(func()) bool // runs a function in a goroutine; false if the member is closed
	Logger  zerolog.Logger
	Clock   *hlc.Clock
	Peers   *peers.Set
	Tenure  *tenure.Node
	Handoff *handoff.Manager

	// Ask sends a question to another member's Answer. It fails with errors.ErrUnsupported if that
	// member is of an earlier release.
	Ask func(ctx context.Context, p *peers.Peer, question []byte) ([]byte, error)
}

// Node has the snapshots of one process. Even without a directory, it answers the questions of
// other members. Call Init before any other method. The methods may be called concurrently.
type Node struct {
	cfg Config

	// These are set by Open. They stay nil if there is no snapshot.
	path     string
	file     *os.File
	restores map[string]*restore // by the names of the groups

	mu      sync.Mutex // guards following
	history history
	groups  map[string]*Group
	unread  int // restores that still need file
}

// Init prepares a Node.
func (n *Node) Init(cfg Config) {
	n.cfg, n.groups, n.path = cfg, make(map[string]*Group), filepath.Join(cfg.Dir, FileName)
	n.history = history{self: &pb.Member{Id: rand.Uint64(), Until: present}, born: now(), met: make(map[uint64]*pb.Member)}
}

// now returns the time of day, because only that goes on between two processes.
func now() int64 { return time.Now().UnixNano() }

func since(t int64) time.Duration { return time.Duration(now() - t) }

// Open takes the snapshot out of its directory, if there is one. It must be called before the
// member serves.
func (n *Node) Open() {
	if n.cfg.Dir == "" {
		return
	}
	switch err := n.open(); {
	case errors.Is(err, fs.ErrNotExist):
		n.cfg.Logger.Info().Str("file", n.path).Msg("there is no snapshot: starting cold")
		n.warnIfUnwritable()
	case err != nil:
		n.cfg.Logger.Warn().Err(err).Str("file", n.path).Msg("the snapshot is not used: starting cold")
	}
}

// warnIfUnwritable tells of a wrong directory while the operator can still correct it. At the stop,
// that would be too late.
func (n *Node) warnIfUnwritable() {
	file, err := create(n.path + unfinished)
	if err == nil {
		err = errors.Join(file.Close(), os.Remove(file.Name()))
	}
	if err != nil {
		n.cfg.Logger.Warn().Err(err).Msg("cannot write into the directory for snapshots: the next start will be cold too")
	}
}

func (n *Node) open() (err error) {
	os.Remove(n.path + unfinished)
	file, err := take(n.path)
	if err != nil {
		return err
	}
	index, restores, err := n.read(file)
	if err != nil {
		file.Close()
		return err
	}
	n.file, n.restores = file, restores
	n.mu.Lock()
	n.history.before, n.unread = index.Processes, len(restores)+1
	n.mu.Unlock()
	n.cfg.Go(func() { n.expire(time.Unix(0, index.Saved).Add(n.cfg.MaxAge)) })
	n.doneReading()
	return nil
}

// take opens a file and removes it durably. If a process crashed after it has taken writes, the
// next one would otherwise restore what they have replaced.
func take(path string) (*os.File, error) {
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if err = errors.Join(err, os.Remove(path), syncDir(filepath.Dir(path))); err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Sync()
}

// maxStepBack is by how much a clock may have been set back since a snapshot was saved.
const maxStepBack = time.Second

// read checks all of a file.
func (n *Node) read(file *os.File) (*pb.Index, map[string]*restore, error) {
	info, err := file.Stat()
	if err != nil {
		return nil, nil, err
	}
	index, err := readIndex(file, info.Size())
	switch age := since(index.GetSaved()); {
	case err != nil:
	case string(index.Cluster) != n.cfg.Cluster:
		err = fmt.Errorf("it is of another cluster, %q", index.Cluster)
	case age > n.cfg.MaxAge:
		err = fmt.Errorf("it is too old: %v, and at most %v are allowed", age.Round(time.Second), n.cfg.MaxAge)
	case age < -maxStepBack || !n.cfg.Clock.Observe(index.Version):
		err = errors.New("it is of a time to come: the clock was set back")
	}
	restores := make(map[string]*restore)
	for _, section := range index.GetSections() {
		if err == nil {
			restores[string(section.Group)], err = newRestore(n, file, index, section)
		}
	}
	return index, restores, err
}

// expire gives up the groups that are not restored when the snapshot is too old, or the node
// closes.
func (n *Node) expire(at time.Time) {
	select {
	case <-time.After(time.Until(at)):
		n.mu.Lock()
		n.history.before = nil
		n.mu.Unlock()
	case <-n.cfg.Context.Done(): // Commit still needs the earlier processes
	}
	for _, r := range n.restores {
		if r.begun.CompareAndSwap(false, true) {
			r.end()
			n.doneReading()
		}
	}
}

// doneReading closes the file after its last use. That frees its room on the disk.
func (n *Node) doneReading() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.unread--; n.unread == 0 {
		n.file.Close()
	}
}

// unfinished ends the name of a snapshot that is being written.
const unfinished = ".unfinished"

// Saver writes the snapshot of a member that leaves. A nil Saver does nothing.
type Saver struct {
	node  *Node
	index *pb.Index
	file  *syncingFile
	w     *writer
	took  time.Duration
	err   error
}

// BeginLeave must be called before the member announces that it leaves. It returns nil if there is
// no directory.
func (n *Node) BeginLeave() *Saver {
	if n.cfg.Dir == "" {
		return nil
	}
	return &Saver{node: n, index: &pb.Index{Cluster: []byte(n.cfg.Cluster), Stopped: now()}}
}

// Save writes the entries that were not handed over, the hottest of each group first. It stops at
// the deadline of ctx, and gives each group its share of the time. Further calls do nothing.
func (s *Saver) Save(ctx context.Context) {
	if s == nil || s.index.Saved != 0 {
		return
	}
	s.index.Saved = now()
	if s.file, s.err = create(s.node.path + unfinished); s.err != nil {
		return
	}
	s.w = newWriter(s.file)
	groups, left := s.node.allGroups(), float64(1)
	for _, g := range groups {
		left += float64(g.Store.Bytes())
	}
	for _, g := range groups {
		end, _ := ctx.Deadline()
		bytes := float64(g.Store.Bytes())
		share, cancel := context.WithTimeout(ctx, time.Duration(float64(time.Until(end))*min(1, minShare+bytes/max(left, 1))))
		s.index.Sections, left = append(s.index.Sections, s.saveGroup(share, g)), left-bytes
		cancel()
	}
	s.took = since(s.index.Saved)
}

// minShare is the part of the time that a group gets even if it is small.
const minShare = 0.1

func (s *Saver) saveGroup(ctx context.Context, g *Group) *pb.Section {
	// First: a write that comes during the loop may have missed its entry.
	applied := g.logSince(s.index.Stopped - 2*s.node.slack())
	section := &pb.Section{
		Group: []byte(g.Name), Begin: s.w.offset, Applied: applied.Writes,
		MaxBytes: g.Store.MaxBytes(), Replicas: int32(g.Store.Handoff.Replicas),
	}
	for key, e := range g.Store.All() {
		if g.Store.Handoff.WasHandedOver(key, e.Version) || !g.prepare(ctx, key, &e) {
			continue
		}
		if e.TTL > 0 {
			e.TTL += since(s.index.Saved)
		}
		if section.Entries++; s.w.add(key, &e) && (ctx.Err() != nil || s.w.err != nil) {
			break
		}
	}
	section.End = s.w.endBlock(nil)
	return section
}

// prepare reports whether an entry may be saved, and sets its TTL to that of its value. The mark of
// a loaded value stays, because it says for how long the value may be served after that.
func (g *Group) prepare(ctx context.Context, key string, e *lru.Entry) bool {
	if e.Kind != lru.Owned || e.Absent || !g.Store.MaySave(ctx, key, e.Version) {
		return false
	}
	if e.TTL == 0 {
		return true
	}
	a := flight.Answer{Mark: uint64(expiry.MarkOf(e))}
	g.Store.Expiry.SetLife(e, &a)
	e.TTL = a.TTL
	return a.From != flight.FromStale
}

// Commit adds the log, and puts the file in place. The member must be closed, so that the log has
// all of its writes. If that fails, or Save was not called, there is no snapshot.
func (s *Saver) Commit() {
	if s == nil || s.index.Saved == 0 {
		return
	}
	n, began, entries := s.node, time.Now(), int64(0)
	if s.err == nil {
		s.index.Version, s.index.Processes = n.cfg.Clock.NowWrite(), n.processes(s.index.Stopped)
		s.err = errors.Join(s.w.end(s.index), s.file.close())
	}
	if s.err == nil {
		s.err = errors.Join(os.Rename(n.path+unfinished, n.path), syncDir(n.cfg.Dir))
	}
	if s.err != nil {
		os.Remove(n.path + unfinished)
		n.cfg.Logger.Error().Err(s.err).Str("file", n.path).Msg("cannot save the snapshot: the next start will be cold")
		return
	}
	for _, section := range s.index.Sections {
		entries += section.Entries
	}
	n.cfg.Logger.Info().Str("file", n.path).Int64("entries", entries).Int64("bytes", s.w.offset).Dur("took_ms", s.took+time.Since(began)).
		Msg("saved a snapshot")
}

// syncBytes is how much may be written before the disk must begin with it. So the disk works while
// entries are written, and little is left for the time after the deadline.
const syncBytes = 64 << 20

// syncingFile is a new file whose content is on the disk soon after it is written.
type syncingFile struct {
	*os.File
	unsynced int
	synced   chan error // holds the result of the last Sync, unless that is running
}

// create creates a file that only its owner can read, and its directory.
func create(path string) (*syncingFile, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	os.Remove(path)
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	f := &syncingFile{File: file, synced: make(chan error, 1)}
	f.synced <- nil
	return f, err
}

func (f *syncingFile) Write(b []byte) (int, error) {
	if f.unsynced += len(b); f.unsynced >= syncBytes {
		if err := <-f.synced; err != nil {
			f.synced <- nil
			return 0, err
		}
		f.unsynced = 0
		go func() { f.synced <- f.Sync() }() // close waits for it
	}
	return f.File.Write(b)
}

func (f *syncingFile) close() error { return errors.Join(<-f.synced, f.Sync(), f.Close()) }
