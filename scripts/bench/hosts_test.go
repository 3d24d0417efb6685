package bench

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/p2pcache/p2pcache/scripts/internal/procs"
)

// network gives each process a host of its own: a network namespace with a TUN device. This process
// passes the packets on after a delay, because many kernels have no netem. The namespaces have no
// names and no route to the machine, and end with their processes. A nil network is loopback.
type network struct {
	delay   time.Duration // in one direction
	packets chan packet
	devices sync.Map // the *os.File of each host, by the last byte of its IP
	hosts   int
	readers sync.WaitGroup
}

type packet struct {
	data []byte
	due  time.Time
}

const (
	mtu          = 9000
	lastOfTarget = 19 // the offset in an IPv4 header of the last byte of the destination
)

// newNetwork returns an error if this process may not make hosts.
func newNetwork(b *testing.B, roundTrip time.Duration) (*network, error) {
	timer, err := newPreciseTimer()
	if err != nil {
		return nil, err
	}
	n := &network{delay: roundTrip / 2, packets: make(chan packet, 1<<14)}
	var delivery sync.WaitGroup
	delivery.Go(func() { n.deliver(timer) })
	b.Cleanup(func() {
		n.readers.Wait()
		close(n.packets)
		delivery.Wait()
		timer.Close()
	})
	_, _, err = n.addHost(b)
	return n, err
}

// onNewHost calls start with the IP of a new host. The processes that it starts run there.
func (n *network) onNewHost(b testing.TB, start func(ip string)) {
	if n == nil {
		start("127.0.0.1")
		return
	}
	host, ip, err := n.addHost(b)
	if err != nil {
		b.Fatal(err)
	}
	defer func(usual procs.Spawner) { spawner = usual }(spawner)
	spawner = host
	start(ip)
}

// addHost returns a Spawner whose thread is in a new namespace.
func (n *network) addHost(b testing.TB) (host procs.Spawner, ip string, err error) {
	n.hosts++
	host, ip = procs.NewSpawner(), fmt.Sprint("10.0.0.", n.hosts)
	b.Cleanup(host.Close)
	return host, ip, host.Do(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("make a network namespace: %w", err)
		}
		device, err := openTUN("tun0")
		if err != nil {
			return fmt.Errorf("make a TUN device: %w", err)
		}
		b.Cleanup(func() { device.Close() })
		n.devices.Store(byte(n.hosts), device)
		n.readers.Go(func() { n.read(device) })
		cmd := exec.Command("ip", "-batch", "-")
		cmd.Stdin = strings.NewReader(fmt.Sprintf(
			"link set lo up\naddress add %s/24 dev tun0\nlink set tun0 mtu %d txqueuelen 10000 up\n", ip, mtu))
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("ip: %w: %s", err, out)
		}
		return nil
	})
}

func openTUN(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		unix.Close(fd)
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

// read queues the IPv4 packets of a host until its device is closed.
func (n *network) read(device *os.File) {
	for buffer := make([]byte, mtu); ; {
		length, err := device.Read(buffer)
		if err != nil {
			return
		}
		if length > lastOfTarget && buffer[0]>>4 == 4 {
			n.packets <- packet{slices.Clone(buffer[:length]), time.Now().Add(n.delay)}
		}
	}
}

func (n *network) deliver(timer preciseTimer) {
	for p := range n.packets {
		if device, ok := n.devices.Load(p.data[lastOfTarget]); ok && timer.sleepUntil(p.due) == nil {
			device.(*os.File).Write(p.data) // a network may lose packets
		}
	}
}

// preciseTimer is a timerfd. In an idle process, time.Sleep ends up to a millisecond late.
type preciseTimer struct {
	*os.File
	fd int
}

func newPreciseTimer() (preciseTimer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return preciseTimer{}, err
	}
	return preciseTimer{os.NewFile(uintptr(fd), "timer"), fd}, nil
}

func (t preciseTimer) sleepUntil(due time.Time) error {
	left := time.Until(due)
	if left <= 0 {
		return nil
	}
	if err := unix.TimerfdSettime(t.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(left))}, nil); err != nil {
		return err
	}
	_, err := t.Read(make([]byte, 8))
	return err
}
