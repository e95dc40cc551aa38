import { render } from "preact";
import { Shell } from "./app/Shell";
import { startMonitor } from "./app/monitor";
import { startRouter } from "./app/router";
import { startTheme } from "./app/theme";
import "./styles/index.css";

startTheme();
startRouter();
startMonitor();
const root = document.getElementById("app");
if (root) render(<Shell />, root);
