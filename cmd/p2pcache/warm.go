package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/keylist"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/terminal"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

const listHelp = `The list is read as a CSV file of one column, in which a header counts as a key. Blank lines and whitespace around a key are
skipped, and a key may be in double quotes. A line that has several columns, JSON, other quotes or invalid UTF-8 is reported, and
the exit code is 1. So put a key that has a comma, semicolon, tab or bar in quotes. --null takes each key exactly as it is.`

const warmHelp = `Warm the cache by getting a list of keys from FILE, or from standard input for "-", one per line.

` + listHelp + `

--resume saves the progress in a checkpoint file, so that the same command continues where it stopped. The file is kept after
Ctrl-C, and deleted when the whole list has succeeded. Without --resume, an interrupted run prints how to continue.

Keys that do not exist are counted, but are not failures. The first few are printed in quotes, which helps to spot formatting errors
in the list. If standard error is not a terminal, a progress line is printed every few seconds.`

// lineInterval is how often the progress is printed if there is no terminal for a bar.
const lineInterval = 5 * time.Second

// saveInterval is how often the file of --resume is written.
const saveInterval = time.Second

// warmFlags are the flags of warm.
type warmFlags struct {
	cfg    keylist.Config
	resume string
}

func newWarmCommand() *cobra.Command {
	f := warmFlags{cfg: keylist.Config{Callers: 16}}
	cmd := newLongClientCommand("warm", "GROUP FILE", "Preload a list of keys into the cache", f.run)
	cmd.Use = "warm GROUP FILE|-"
	cmd.Long = warmHelp
	cmd.Example = "  p2pcache warm pages keys.txt --rate 500 --resume keys.state\n" +
		"  psql -Atc 'select id from users' | p2pcache warm users -"
	flags := cmd.Flags()
	flags.Var(config.ParsedVar(&f.cfg.Callers, "16", "N", setting.ParseCount(1<<12)), "callers", "number of concurrent requests")
	flags.Var(config.ParsedVar(&f.cfg.Rate, "0", "N", config.ParseNumber(1e9)), "rate", "keys per second; 0: unlimited")
	flags.BoolVarP(&f.cfg.Null, "null", "0", false, "keys end with a NUL byte instead of a newline")
	flags.StringVar(&f.resume, "resume", "", "checkpoint `FILE` for resuming an interrupted run")
	return cmd
}

func (f *warmFlags) run(ctx context.Context, s *session) error {
	list, size, err := openList(ctx, "FILE", s.args[1], s.cmd.InOrStdin())
	if err != nil {
		return err
	}
	defer list.Close()
	if err := s.checkGroup(ctx); err != nil {
		return err
	}
	f.cfg.Keys = list
	f.cfg.Do = s.warm
	f.cfg.Name = s.args[1]
	f.cfg.Refuse = func(err error) { printProblems(s.cmd.ErrOrStderr(), warmError(err)) }
	if f.resume != "" {
		if f.cfg.Skip, err = keylist.State(f.resume).Load(); err != nil {
			return mistake.Errorf("--resume %s: %w", f.resume, err)
		}
	}
	began, progress := time.Now(), &keylist.Progress{}
	stop := f.showProgress(s, progress, size)
	err = keylist.Run(ctx, f.cfg, progress)
	stop()
	if err != nil && ctx.Err() != nil {
		return f.interrupted(s, progress, time.Since(began))
	}
	return f.finish(s, progress, time.Since(began), err)
}

// openList opens a list of keys: the file at path, or in for "-". It returns the size of the list,
// or a negative number if that is unknown. name is that of the argument or flag, for errors.
func openList(ctx context.Context, name, path string, in io.Reader) (io.ReadCloser, int64, error) {
	if path == "-" {
		return readUntil(ctx, io.NopCloser(in)), -1, nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, 0, mistake.Errorf("%s: %w", name, err)
	}
	info, err := file.Stat()
	if err != nil || info.IsDir() {
		file.Close()
		return nil, 0, mistake.Errorf("%s: %s must be a file, not a directory", name, path)
	}
	size := info.Size()
	if !info.Mode().IsRegular() {
		size = -1
	}
	return readUntil(ctx, file), size, nil
}

// readUntil returns a reader of what in holds, and closes in. It fails when ctx ends, even while in
// waits for input from a terminal or a pipe.
func readUntil(ctx context.Context, in io.ReadCloser) io.ReadCloser {
	out, to := io.Pipe()
	go func() { // ends at the end of in, or with the process
		defer in.Close()
		_, err := io.Copy(to, in)
		to.CloseWithError(err)
	}()
	context.AfterFunc(ctx, func() { to.CloseWithError(ctx.Err()) })
	return out
}

// warm gets one key, with the time limit of the command.
func (s *session) warm(ctx context.Context, key string) error {
	_, err := timedClient{s}.Get(ctx, s.args[0], key)
	if objects.NeedsOpen(err) {
		err = s.copyObject(ctx, io.Discard, key)
	}
	if errors.Is(err, node.ErrNotFound) {
		return keylist.ErrAbsent
	}
	return err
}

// showProgress shows the progress and saves it at intervals, until stop is called.
func (f *warmFlags) showProgress(s *session, p *keylist.Progress, size int64) (stop func()) {
	bar := s.newBar(size, "warming", progressbar.OptionShowBytes(true))
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		show, save, line := time.NewTicker(terminal.BarInterval), time.NewTicker(saveInterval), time.NewTicker(lineInterval)
		defer show.Stop()
		defer save.Stop()
		defer line.Stop()
		for {
			select {
			case <-done:
				_ = bar.Finish() // a bar that cannot be drawn is no reason to stop
				return
			case <-show.C:
				bar.Describe(fmt.Sprintf("%d keys, %d failed", p.Done.Load(), p.Failed.Load()))
				_ = bar.Set64(p.Bytes.Load())
			case <-line.C:
				if !terminal.IsTerminal(s.cmd.ErrOrStderr()) {
					fmt.Fprintln(s.cmd.ErrOrStderr(), progressLine(p, size))
				}
			case <-save.C:
				_ = f.save(p) // finish reports the error of the last save
			}
		}
	})
	return func() {
		close(done)
		wg.Wait()
	}
}

// progressLine returns how many keys are done, and which part of a list of that size was read.
func progressLine(p *keylist.Progress, size int64) string {
	text := fmt.Sprintf("warming: %d keys, %d failed", p.Done.Load(), p.Failed.Load())
	if size > 0 {
		text += fmt.Sprintf(", %.0f%% of the list", min(100, 100*float64(p.Bytes.Load())/float64(size)))
	}
	return text
}

func (f *warmFlags) save(p *keylist.Progress) error {
	if f.resume == "" {
		return nil
	}
	if err := keylist.State(f.resume).Save(p.Resume()); err != nil {
		return fmt.Errorf("failed to save the checkpoint: %w", err)
	}
	return nil
}

// warmed is the JSON output of warm.
type warmed struct {
	Group    string  `json:"group"`
	Skipped  int64   `json:"skipped"` // keys that an earlier run has done
	Warmed   int64   `json:"warmed"`
	NotFound int64   `json:"not_found"`
	Failed   int64   `json:"failed"`
	Seconds  float64 `json:"seconds"`

	PerSecond     float64  `json:"keys_per_second"`
	FirstNotFound []string `json:"first_not_found,omitempty"`
}

// finish ends a run that was not interrupted, and whose error is err.
func (f *warmFlags) finish(s *session, p *keylist.Progress, took time.Duration, err error) error {
	err = errors.Join(err, f.printSummary(s, p, took))
	if f.resume == "" {
		return warmError(err)
	}
	if err == nil {
		return warmError(keylist.State(f.resume).Remove())
	}
	return warmError(errors.Join(err, f.save(p)))
}

// interrupted ends a run after a signal. It saves the checkpoint and says how to resume before it
// prints the summary, because standard output may be a full pipe.
func (f *warmFlags) interrupted(s *session, p *keylist.Progress, took time.Duration) error {
	saveErr := f.save(p)
	err := fmt.Errorf("warm: interrupted after line %d; to resume, run the same command again", p.Resume())
	if f.resume == "" || saveErr != nil {
		err = fmt.Errorf(`warm: interrupted after line %d; to resume, run "echo %[1]d >warm.state", then repeat the command with --resume warm.state`, p.Resume())
	}
	printProblems(s.cmd.ErrOrStderr(), errors.Join(warmError(saveErr), err))
	return errors.Join(mistake.Silent{Err: err}, warmError(f.printSummary(s, p, took)))
}

func (f *warmFlags) printSummary(s *session, p *keylist.Progress, took time.Duration) error {
	done, absent := p.Done.Load(), p.Absent.Load()
	w := warmed{
		Group: s.args[0], Skipped: f.cfg.Skip, Warmed: done - absent, NotFound: absent, Failed: p.Failed.Load(),
		Seconds: pages.Seconds(took), PerSecond: float64(done) / took.Seconds(), FirstNotFound: p.FirstAbsent(),
	}
	if s.json {
		return s.printJSON(w)
	}
	fmt.Fprintf(s.cmd.OutOrStdout(), "%d keys warmed, %d not found, %d failed, %d skipped, in %v: %s keys/s\n",
		w.Warmed, w.NotFound, w.Failed, w.Skipped, took.Round(time.Millisecond), number(w.PerSecond))
	if len(w.FirstNotFound) > 0 {
		fmt.Fprintf(s.cmd.OutOrStdout(), "first keys not found: %.80q\n", w.FirstNotFound)
	}
	return nil
}

// warmError adds the name of the command to err.
func warmError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("warm: %w", err)
}
