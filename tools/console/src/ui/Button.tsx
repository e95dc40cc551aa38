import type { ComponentChildren } from "preact";
import { Icon, type IconName } from "./Icon";

interface Props {
  kind?: "primary" | "danger" | "quiet";
  icon?: IconName;
  /** The tooltip, and the name of a button without text. */
  title?: string;
  type?: "button" | "submit";
  disabled?: boolean;
  autofocus?: boolean;
  onClick?: () => void;
  children?: ComponentChildren;
}

export function Button({ kind, icon, type = "button", children, ...rest }: Props) {
  return (
    <button {...rest} type={type} class={`button ${kind ?? ""}`} aria-label={children ? undefined : rest.title}>
      {icon && <Icon name={icon} />}
      {children}
    </button>
  );
}
