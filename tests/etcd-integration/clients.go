// The clients that etcd's tests get with a cluster. The tests dictate the names.

package integration

import (
	"math/rand"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/testutil"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
)

const dialTimeout = 5 * time.Second

type grpcAPI struct {
	Cluster     pb.ClusterClient
	KV          pb.KVClient
	Lease       pb.LeaseClient
	Watch       pb.WatchClient
	Maintenance pb.MaintenanceClient
	Auth        pb.AuthClient
	Lock        v3lockpb.LockClient
	Election    v3electionpb.ElectionClient
}

type ClusterV3 struct {
	*cluster
	// One for each of the first members.
	clients []*clientv3.Client
}

func NewClusterV3(t testutil.TB, cfg *ClusterConfig) *ClusterV3 {
	c := &ClusterV3{cluster: NewClusterByConfig(t, cfg)}
	c.Launch(t)
	for index := 0; index < cfg.Size && !cfg.SkipCreatingClient; index++ {
		client, err := c.NewClientV3(index)
		must(err)
		c.clients = append(c.clients, client)
	}
	return c
}

func (c *ClusterV3) Client(index int) *clientv3.Client { return c.clients[index] }
func (c *ClusterV3) RandClient() *clientv3.Client      { return c.Client(rand.Intn(len(c.clients))) }
func (c *ClusterV3) TakeClient(index int)              { c.clients[index] = nil }

func (c *ClusterV3) NewClientV3(index int) (*clientv3.Client, error) {
	return NewClientV3(c.Members[index])
}

// ClusterClient returns a client of all members.
func (c *ClusterV3) ClusterClient() (*clientv3.Client, error) {
	config := clientv3.Config{DialTimeout: dialTimeout, DialOptions: []grpc.DialOption{grpc.WithBlock()}}
	for _, m := range c.Members {
		config.Endpoints = append(config.Endpoints, m.GRPCURL())
	}
	return clientv3.New(config)
}

func (c *ClusterV3) Terminate(t testutil.TB) {
	CloseClients(t, c.clients)
	c.cluster.Terminate(t)
}

func NewClientV3(m *member) (client *clientv3.Client, err error) {
	config := clientv3.Config{Endpoints: []string{m.GRPCURL()}, DialTimeout: dialTimeout}
	config.DialOptions = append(m.DialOptions, grpc.WithBlock())
	config.MaxCallSendMsgSize = m.cluster.cfg.ClientMaxCallSendMsgSize
	config.MaxCallRecvMsgSize = m.cluster.cfg.ClientMaxCallRecvMsgSize
	if m.ClientTLSInfo != nil {
		if config.TLS, err = m.ClientTLSInfo.ClientConfig(); err != nil {
			return nil, err
		}
	}
	return clientv3.New(config)
}

func MakeSingleNodeClients(_ testutil.TB, c *ClusterV3, made *[]*clientv3.Client) func() *clientv3.Client {
	return clientFactory(c.Members[:1], made)
}

func MakeMultiNodeClients(_ testutil.TB, c *ClusterV3, made *[]*clientv3.Client) func() *clientv3.Client {
	return clientFactory(c.Members, made)
}

// Each call of the result connects to a random one of the members. Tests call it concurrently.
func clientFactory(members []*member, made *[]*clientv3.Client) func() *clientv3.Client {
	var lock sync.Mutex
	return func() *clientv3.Client {
		client, err := NewClientV3(members[rand.Intn(len(members))])
		must(err)
		lock.Lock()
		defer lock.Unlock()
		*made = append(*made, client)
		return client
	}
}

func CloseClients(_ testutil.TB, clients []*clientv3.Client) {
	for _, client := range clients {
		if client != nil {
			client.Close()
		}
	}
}
