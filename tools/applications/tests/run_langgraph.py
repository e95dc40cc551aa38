"""Resumes an interrupted graph from its checkpoint on another node, and searches the store."""

from typing import TypedDict

from common import URL, URLS, expect
from langgraph.checkpoint.postgres import PostgresSaver
from langgraph.graph import START, StateGraph
from langgraph.store.postgres import PostgresStore


class State(TypedDict):
    number: int


graph = StateGraph(State)
graph.add_node("add", lambda state: {"number": state["number"] + 1})
graph.add_node("double", lambda state: {"number": state["number"] * 2})
graph.add_edge(START, "add").add_edge("add", "double")
thread = {"configurable": {"thread_id": "1"}}
with PostgresSaver.from_conn_string(URL) as saver:
    saver.setup()
    expect(graph.compile(saver, interrupt_before=["double"]).invoke({"number": 2}, thread), {"number": 3})
with PostgresSaver.from_conn_string(URLS[-1]) as saver:
    expect(graph.compile(saver).invoke(None, thread), {"number": 6})
with PostgresStore.from_conn_string(URL) as store:
    store.setup()
    for name, colour in [("apple", "green"), ("cherry", "red")]:
        store.put(("fruit", "fresh"), name, {"colour": colour})
    expect([item.key for item in store.search(("fruit",), filter={"colour": "red"})], ["cherry"])
    expect(store.list_namespaces(), [("fruit", "fresh")])
