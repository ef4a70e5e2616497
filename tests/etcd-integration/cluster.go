// Takes the place of etcd's integration/cluster.go, whose servers run inside the test. The tests dictate the names.

package integration

import (
	"context"
	"crypto/tls"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
)

const (
	RequestWaitTimeout = 5 * time.Second
	requestTimeout     = 20 * time.Second
	tickDuration       = 50 * time.Millisecond
	electionTicks      = 10
)

var (
	TestTLSInfo          = certificate("../fixtures", "server")
	testTLSInfoIP        = certificate("../fixtures", "server-ip")
	testTLSInfoExpired   = certificate("fixtures-expired", "server")
	testTLSInfoExpiredIP = certificate("fixtures-expired", "server-ip")

	defaultTokenJWT = "jwt,sign-method=RS256,ttl=2s,pub-key=" + TestTLSInfo.CertFile + ",priv-key=" + TestTLSInfo.KeyFile
)

func certificate(folder, name string) transport.TLSInfo {
	folder = MustAbsPath(folder)
	stem := folder + "/" + name
	return transport.TLSInfo{
		CertFile: stem + ".crt", KeyFile: stem + ".key.insecure", TrustedCAFile: folder + "/ca.crt", ClientCertAuth: true,
	}
}

type ClusterConfig struct {
	Size, ClientMaxCallSendMsgSize, ClientMaxCallRecvMsgSize int
	PeerTLS, ClientTLS                                       *transport.TLSInfo
	AuthToken                                                string
	AuthTokenTTL, MaxTxnOps, MaxRequestBytes                 uint
	QuotaBackendBytes                                        int64
	SnapshotCount                                            uint64
	GRPCKeepAliveMinTime, WatchProgressNotifyInterval        time.Duration
	SkipCreatingClient, UseIP, UseBridge                     bool
	EnableLeaseCheckpoint                                    bool

	// These reach no server.
	UseGRPC, UseTCP, LeaseCheckpointPersist   bool
	SnapshotCatchUpEntries                    uint64
	LeaseCheckpointInterval, CorruptCheckTime time.Duration
}

// Some tests set the interval in a variable of etcd's server.
func (cfg *ClusterConfig) progressInterval() time.Duration {
	if cfg.WatchProgressNotifyInterval != 0 {
		return cfg.WatchProgressNotifyInterval
	}
	return v3rpc.GetProgressReportInterval().Truncate(time.Second)
}

func (cfg *ClusterConfig) cipherSuites() string {
	var names []string
	if cfg.ClientTLS != nil {
		for _, id := range cfg.ClientTLS.CipherSuites {
			names = append(names, tls.CipherSuiteName(id))
		}
	}
	return strings.Join(names, ",")
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func until(what string, holds func() bool) {
	for begun := time.Now(); !holds(); time.Sleep(tickDuration) {
		if time.Since(begun) > requestTimeout {
			panic("waited in vain until " + what)
		}
	}
}

type cluster struct {
	cfg     *ClusterConfig
	Members []*member
}

func NewClusterByConfig(_ testutil.TB, cfg *ClusterConfig) *cluster {
	c := &cluster{cfg: cfg}
	for len(c.Members) < cfg.Size {
		c.Members = append(c.Members, newMember(c))
	}
	applyCuts()
	return c
}

func (c *cluster) Launch(t testutil.TB) {
	for _, m := range c.Members {
		m.spawn()
	}
	for _, m := range c.Members {
		must(m.awaitPort())
	}
	c.waitMembers()
	c.WaitLeader(t)
}

func running(members []*member) (found []*member) {
	for _, m := range members {
		if m.runs() {
			found = append(found, m)
		}
	}
	return found
}

func (c *cluster) listed() (members []*pb.Member, err error) {
	err = running(c.Members)[0].call(func(ctx context.Context, client *clientv3.Client) error {
		list, err := client.MemberList(ctx)
		if err == nil {
			members = list.Members
		}
		return err
	})
	return members, err
}

func (c *cluster) waitMembers() {
	until("all members are listed with their names and URLs", func() bool {
		listed, _ := c.listed()
		urls := map[string]string{}
		for _, m := range listed {
			urls[m.Name] = strings.Join(append(m.PeerURLs, m.ClientURLs...), " ")
		}
		for _, m := range c.Members {
			if urls[m.Name] != m.PeerURLs.String()+" "+m.ClientURLs.String() {
				return false
			}
		}
		return len(listed) == len(c.Members)
	})
}

// leaders returns the leaders that the running members name; 0 stands for none.
func leaders(members []*member) map[types.ID]bool {
	named := map[types.ID]bool{}
	for _, m := range running(members) {
		named[types.ID(m.leader())] = true
	}
	return named
}

func (c *cluster) waitLeader(_ testutil.TB, members []*member) (index int) {
	until("the members agree on a leader among them", func() bool {
		named := leaders(members)
		for index = range members {
			if m := members[index]; len(named) == 1 && !named[0] && named[m.id] && m.runs() {
				return true
			}
		}
		return false
	})
	return index
}

func (c *cluster) waitNoLeader(members []*member) {
	until("no member has a leader", func() bool {
		named := leaders(members)
		return len(named) == 1 && named[0]
	})
}

func (c *cluster) WaitLeader(t testutil.TB) int { return c.waitLeader(t, c.Members) }
func (c *cluster) WaitNoLeader()                { c.waitNoLeader(c.Members) }

func checkLeaderTransition(m *member, old uint64) (leader uint64) {
	until("another member leads", func() bool {
		leader = m.leader()
		return leader != 0 && leader != old
	})
	return leader
}

func clusterMustProgress(_ testutil.TB, members []*member) {
	for _, m := range members {
		until(m.Name+" takes a write", func() bool {
			return nil == m.call(func(ctx context.Context, client *clientv3.Client) error {
				_, err := client.Put(ctx, "progress", m.Name)
				return err
			})
		})
	}
}

func WaitClientV3(_ testutil.TB, kv clientv3.KV) {
	until("the client reads", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), RequestWaitTimeout)
		defer cancel()
		_, err := kv.Get(ctx, "/")
		return err == nil
	})
}

func (c *cluster) MustNewMember(_ testutil.TB, added *clientv3.MemberAddResponse) *member {
	m := newMember(c)
	m.joins, m.PeerURLs = true, types.MustNewURLs(added.Member.PeerURLs)
	c.Members = append(c.Members, m)
	return m
}

func (c *cluster) add(asLearner bool) {
	m := newMember(c)
	m.joins = true
	applyCuts()
	must(c.Members[0].call(func(ctx context.Context, client *clientv3.Client) error {
		request := pb.MemberAddRequest{PeerURLs: m.PeerURLs.StringSlice(), IsLearner: asLearner}
		_, err := toGRPC(client).Cluster.MemberAdd(ctx, &request)
		return err
	}))
	c.Members = append(c.Members, m)
	must(m.Launch())
	c.waitMembers()
}

func (c *cluster) AddMember(testutil.TB)                 { c.add(false) }
func (c *cluster) AddAndLaunchLearnerMember(testutil.TB) { c.add(true) }

func (c *cluster) RemoveMember(t testutil.TB, id uint64) {
	for index, m := range c.Members {
		if uint64(m.ID()) == id {
			c.Members = append(c.Members[:index:index], c.Members[index+1:]...)
			must(running(c.Members)[0].call(func(ctx context.Context, client *clientv3.Client) error {
				_, err := client.MemberRemove(ctx, id)
				return err
			}))
			until("the removed member exits", func() bool { return !m.runs() })
			m.Stop(t)
		}
	}
	c.waitMembers()
}

func (c *cluster) GetLearnerMembers() (learners []*pb.Member, err error) {
	listed, err := c.listed()
	for _, m := range listed {
		if m.IsLearner {
			learners = append(learners, m)
		}
	}
	return learners, err
}

func (c *cluster) Terminate(t testutil.TB) {
	for _, m := range c.Members {
		m.Stop(t)
	}
}
