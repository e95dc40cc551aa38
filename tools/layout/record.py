#!/usr/bin/env python3
"""Finds the functions that short statements run through, on one node and on three, and writes them to hot.txt beside this file.

    tools/layout/record.py [--seconds 10] [--bin target/release]

build.rs has them put side by side in the next release build. Run it when these paths have changed much, or Rust names functions
in another way. It needs `cargo build --release --workspace`, perf (Debian's linux-perf) and pgbench.
"""
import argparse, collections, os, re, subprocess, sys, tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
ROOT = os.path.dirname(os.path.dirname(HERE))
sys.path.insert(0, os.path.join(ROOT, 'tests'))
from faults import Cluster

# What fits on one huge page.
BYTES_MAX = 2 << 20
INSERT = ['-f', os.path.join(ROOT, 'benches', 'insert.sql')]
# Nodes, their cores, and what pgbench does to them.
LOADS = [(1, 2, [['-S'], ['--max-tries=1000'], INSERT]), (3, 1, [['-S'], INSERT, INSERT])]


def output(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def pattern(symbol):
    """A name without what differs from build to build. All instances of a generic function have the same."""
    symbol = re.sub(r'17h[0-9a-f]{16}E.*', '17h*', symbol)
    return re.sub(r'Cs[0-9A-Za-z]+_', 'Cs*_', symbol) if symbol.startswith('_R') else symbol


def sample(cluster, load, seconds):
    """The functions that the nodes were found in, once for each time."""
    data, processes = os.path.join(cluster.folder, 'perf.data'), ','.join(str(node.process.pid) for node in cluster.nodes)
    clients = ['pgbench', '-n', '-M', 'prepared', '-c', '16', '-T', str(seconds), *load, cluster.nodes[0].url()]
    output('perf', 'record', '-q', '-o', data, '-p', processes, '--', *clients)
    return [line.split()[1] for line in output('perf', 'script', '-i', data, '--no-demangle', '-F', 'ip,sym').splitlines()]


def record(options):
    samples = collections.Counter()
    for nodes, cores, loads in LOADS:
        with tempfile.TemporaryDirectory(dir='/var/tmp') as folder:
            cluster = Cluster(folder, options.bin, nodes, cores, ['--small-pages'])
            try:
                cluster.start()
                url = cluster.nodes[0].url()
                # A new cluster is still finding its balance.
                while subprocess.run(['pgbench', '-q', '-i', url]).returncode != 0:
                    cluster.nodes[0].wait()
                output('psql', '-c', 'CREATE TABLE bench_insert (id bigint PRIMARY KEY, value text NOT NULL)', url)
                for load in loads:
                    samples.update(map(pattern, sample(cluster, load, options.seconds)))
            finally:
                cluster.stop()
    return samples


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument('--seconds', type=int, default=10, help='of each load')
    parser.add_argument('--bin', default=os.path.join(ROOT, 'target', 'release'), help='where distdb is')
    options = parser.parse_args()
    sizes = collections.Counter()
    for size, symbol in re.findall(r'(\w+) [tT] (\S+)', output('nm', '--size-sort', os.path.join(options.bin, 'distdb'))):
        sizes[pattern(symbol)] += int(size, 16)
    samples = {name: count for name, count in record(options).items() if sizes[name]}
    hot, taken = [], 0
    for name in sorted(samples, key=lambda name: sizes[name] / samples[name]):
        if samples[name] > 1 and taken + sizes[name] <= BYTES_MAX:
            hot.append(name)
            taken += sizes[name]
    with open(os.path.join(HERE, 'hot.txt'), 'w') as file:
        file.writelines(line + '\n' for line in ['# Made by record.py.'] + sorted(hot))
    share = sum(samples[name] for name in hot) / sum(samples.values())
    print('%d functions of %d KiB, where %.0f %% of the time was spent' % (len(hot), taken >> 10, 100 * share))


if __name__ == '__main__':
    main()
