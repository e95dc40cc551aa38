import { render } from "preact";
import "./app.css";

const root = document.getElementById("app");
if (root) {
  render(<p>The state of this node is at <a href="/health">/health</a>.</p>, root);
}
